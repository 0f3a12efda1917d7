package cloudinit

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"io"
	"mime"
	"mime/multipart"
	"net/mail"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
)

var (
	// disableRoot has a group if the value is true. cloud-init takes almost all others for false.
	disableRoot = regexp.MustCompile(`\bdisable_root\b(\\?["']?\s*:\s*\\?["']?(?i:true|yes|on)\b)?`)
	// includes matches user-data that names more of it.
	includes = regexp.MustCompile(`(?i)#include(-once)?(\s|\\n)+(#.*\s+)*[a-z]+://|text/x-include`)
)

// MayOpenRoot reports whether cloud-init may give root the keys of the meta-data without their options
// (apply_credentials in cloudinit/config/cc_ssh.py). In doubt, it returns true.
func (u UserData) MayOpenRoot() bool {
	const deepest = 4
	return mayOpenRoot(u, deepest)
}

func mayOpenRoot(text []byte, depth int) bool {
	if depth == 0 || includes.Match(text) ||
		slices.ContainsFunc(disableRoot.FindAllSubmatch(text, -1), func(m [][]byte) bool { return m[1] == nil }) {
		return true
	}
	message, err := mail.ReadMessage(bytes.NewReader(text))
	return err == nil && isMIME(text) && partMayOpenRoot(textproto.MIMEHeader(message.Header), message.Body, depth-1)
}

func partMayOpenRoot(header textproto.MIMEHeader, body io.Reader, depth int) bool {
	if strings.EqualFold(header.Get("Content-Transfer-Encoding"), "base64") {
		body = base64.NewDecoder(base64.StdEncoding, body)
	}
	kind, params, _ := mime.ParseMediaType(header.Get("Content-Type")) // a part without one is text
	if strings.HasPrefix(kind, "multipart/") {
		for parts := multipart.NewReader(body, params["boundary"]); ; {
			part, err := parts.NextPart()
			if err != nil || depth == 0 || partMayOpenRoot(part.Header, part, depth-1) {
				return err != io.EOF
			}
		}
	}
	text, err := io.ReadAll(body)
	if err == nil && bytes.HasPrefix(text, []byte(gzipMagic)) {
		var packed io.Reader
		if packed, err = gzip.NewReader(bytes.NewReader(text)); err == nil {
			text, err = io.ReadAll(io.LimitReader(packed, maxUnpacked))
		}
	}
	return err != nil || len(text) == maxUnpacked || mayOpenRoot(text, depth)
}
