package reconnect

import (
	"bytes"
	"cmp"
	"os"
	"path/filepath"
	"regexp"
)

var (
	comments = regexp.MustCompile(`(?m)(^|\s)((#|//).*|/\*(?s:.*?)\*/)`)
	cniPath  = regexp.MustCompile(`\bcni_path"?\s*[=:]\s*"([^"]+)"`)
	cniDir   = regexp.MustCompile(`\bcni_config_dir"?\s*[=:]\s*"([^"]+)"`)
)

// PluginDirs returns the cni_path of a Nomad client with the given configuration files, in HCL or JSON. Nomad's API
// tells it only to a token, and the agent has none.
func PluginDirs(files []string) []string {
	return filepath.SplitList(cmp.Or(setting(files, cniPath), "/opt/cni/bin"))
}

// ConfigDir returns its cni_config_dir.
func ConfigDir(files []string) string { return cmp.Or(setting(files, cniDir), "/opt/cni/config") }

// setting returns the last value of a key, or "".
func setting(files []string, key *regexp.Regexp) (value string) {
	for _, file := range files {
		data, _ := os.ReadFile(file) // at worst, an error names the directories that lack a plugin
		if !bytes.Contains(data, []byte("cni_")) {
			continue // the expressions are slow
		}
		for _, m := range key.FindAllSubmatch(comments.ReplaceAll(data, nil), -1) {
			value = string(m[1])
		}
	}
	return value
}
