// Package cloudinit checks the files that a guest's cloud-init reads.
package cloudinit

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits/yamlsize"
)

// userDataPrefixes are the first lines of the user-data formats that cloud-init supports besides #cloud-config
// (cloudinit/handlers/__init__.py, INCLUSION_TYPES_MAP).
var userDataPrefixes = []string{
	"#!", "#include", "#include-once", "#cloud-config-archive", "#cloud-config-jsonp", "#cloud-boothook", "#part-handler",
	templateHeader, "content-type:",
}

// maxCloudInit is the size of the largest YAML file for cloud-init. A Secret holds half of it.
const maxCloudInit = 2 * mebibyte

// Header is the first line of user-data in YAML.
const Header = "#cloud-config"

const gzipMagic, mebibyte = "\x1f\x8b", 1 << 20

// misspeltConfig matches the first lines that are meant to be Header.
var misspeltConfig = regexp.MustCompile(`^\W*cloud\W?config$`)

// userDataHeader returns the first line of user-data as cloud-init reads it, and whether it has another format of
// cloud-init than Header.
func userDataHeader(data []byte) (line string, other bool) {
	first, _, _ := bytes.Cut(bytes.TrimSpace(data), []byte("\n"))
	line = strings.ToLower(strings.TrimSpace(string(first)))
	return line, line != Header && isMIME(data) || bytes.HasPrefix(data, []byte(gzipMagic)) || hasOtherFormat(line)
}

// isMIME looks beyond the first line, because headers have no order (cloudinit/user_data.py, convert_string).
func isMIME(data []byte) bool {
	return bytes.Contains(bytes.ToLower(data[:min(len(data), 4096)]), []byte("mime-version:"))
}

func hasOtherFormat(line string) bool {
	return slices.ContainsFunc(userDataPrefixes, func(prefix string) bool { return strings.HasPrefix(line, prefix) })
}

func hasFormat(line string) bool { return strings.HasPrefix(line, Header) || hasOtherFormat(line) }

// Validate checks the format of a cloud-init file. cloud-init would ignore an invalid file, and the guest
// would boot without its user or network. User-data in any other format may be for another system, such as Ignition.
func Validate(name string, data []byte) error {
	line, other := userDataHeader(data)
	wrongLine := fmt.Errorf("the first line must be %q", Header)
	if name == "user-data" && (other || !strings.HasPrefix(line, Header)) {
		if misspeltConfig.MatchString(strings.ReplaceAll(line, "_", "-")) {
			return wrongLine
		}
		return nil
	}
	if err := yamlsize.Check(data, maxCloudInit); err != nil {
		return fmt.Errorf("it must be a YAML mapping within the limit of %d MiB, also with its aliases expanded%s",
			maxCloudInit/mebibyte, errorLine(err))
	}
	var m map[string]any
	if err := yaml.Unmarshal(data, &m); err != nil {
		return errors.New("it must be a YAML mapping of keys and values" + errorLine(err))
	}
	if name == "user-data" && line != Header && m == nil { // the settings are in the first line, which is a comment
		return wrongLine
	}
	return nil
}

// errorLine returns the line number in a YAML error. It omits the rest of the error, which may contain secrets.
func errorLine(err error) string {
	if _, rest, ok := strings.Cut(err.Error(), "line "); ok {
		n, _, _ := strings.Cut(rest, ":")
		if len(n) < 8 && strings.Trim(n, "0123456789") == "" {
			return ": see line " + n
		}
	}
	return ""
}

// Ignores reports whether user-data is not empty, and has no format of cloud-init.
func Ignores(data []byte) bool {
	line, other := userDataHeader(data)
	return line != "" && !other && !strings.HasPrefix(line, Header)
}
