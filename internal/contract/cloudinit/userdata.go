package cloudinit

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/mail"
	"strings"
	"unicode/utf8"
)

// maxUnpacked is the size of the largest user-data inside gzip.
const maxUnpacked = 64 * mebibyte

const templateHeader = "## template: jinja"

var errNoFormat = fmt.Errorf("cloud-init would ignore it: the first line must be %q, or begin with #! for a script, "+
	"in the encoding UTF-8", Header)

// UserData is the text that cloud-init reads from a file with user-data.
type UserData []byte

// ParseUserData returns an error for a file that cloud-init would ignore. It is stricter than [Validate], which also
// serves guests with other systems. No error quotes the file.
func ParseUserData(file []byte) (UserData, error) {
	if !bytes.HasPrefix(file, []byte(gzipMagic)) {
		return file, checkUserData(file)
	}
	var text []byte
	r, err := gzip.NewReader(bytes.NewReader(file))
	if err == nil {
		text, err = io.ReadAll(io.LimitReader(r, maxUnpacked+1))
	}
	if err != nil {
		return nil, fmt.Errorf("cloud-init cannot unpack it: %w: compress it again with gzip", err)
	} else if len(text) > maxUnpacked {
		return nil, fmt.Errorf("it unpacks to more than %d MiB: shorten it", maxUnpacked/mebibyte)
	} else if err := checkUserData(text); err != nil {
		return nil, fmt.Errorf("inside gzip: %w", err)
	}
	return text, nil
}

// checkUserData follows convert_string in cloudinit/user_data.py, and type_from_starts_with in its handlers.
func checkUserData(text []byte) error {
	n := 0
	for line := range bytes.Lines(text) {
		if n++; !utf8.Valid(line) {
			return fmt.Errorf("cloud-init would ignore it, because line %d is not UTF-8: save it in that encoding", n)
		}
	}
	first, _ := userDataHeader(text)
	message, err := mail.ReadMessage(bytes.NewReader(text))
	switch {
	case first == "":
		return errors.New("it is empty")
	case err == nil && isMIME(text) && !strings.HasPrefix(first, "#"):
		return checkMessage(message)
	case strings.HasPrefix(first, "content-type:"):
		return errors.New("cloud-init would ignore it: add the header MIME-Version: 1.0, or use cloud-init devel make-mime")
	case strings.HasPrefix(first, templateHeader):
		_, rest, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
		if second, _ := userDataHeader(rest); !hasFormat(second) && !strings.HasPrefix(second, "{") {
			return fmt.Errorf("cloud-init would ignore the template: its second line must begin with #! or be %q", Header)
		}
		return nil
	case !hasFormat(first):
		return errNoFormat
	case len(text) > maxCloudInit: // only inside gzip, and too large to parse
		return nil
	}
	return Validate("user-data", text)
}

// checkMessage returns an error for a MIME message without a part.
func checkMessage(m *mail.Message) error {
	body, _ := io.ReadAll(m.Body) // it is in memory
	first, _ := userDataHeader(body)
	switch kind, params, _ := mime.ParseMediaType(m.Header.Get("Content-Type")); {
	case strings.HasPrefix(kind, "multipart/") && !bytes.Contains(body, []byte("--"+params["boundary"])):
		return errors.New("cloud-init would ignore it, because no line has the boundary of its Content-Type: " +
			"use cloud-init devel make-mime")
	case m.Header.Get("Content-Type") == "" && !hasFormat(first):
		return errNoFormat
	}
	return nil
}
