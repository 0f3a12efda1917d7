package reconnect

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
)

var (
	comments = regexp.MustCompile(`(?m)(^|\s)((#|//).*|/\*(?s:.*?)\*/)`)
	cniPath  = regexp.MustCompile(`\bcni_path"?\s*[=:]\s*"([^"]+)"`)
)

// PluginDirs returns the cni_path of a Nomad client with the given configuration files, in HCL or JSON. Nomad's API
// tells it only to a token, and the agent has none.
func PluginDirs(files []string) []string {
	path := ""
	for _, file := range files {
		data, _ := os.ReadFile(file) // at worst, an error names the directories that lack a plugin
		for _, m := range cniPath.FindAllSubmatch(comments.ReplaceAll(data, nil), -1) {
			path = string(m[1])
		}
	}
	return filepath.SplitList(cmp.Or(path, "/opt/cni/bin"))
}
