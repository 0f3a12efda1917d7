package reconnect

import (
	"cmp"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadfiles"
)

// PluginDirs returns the cni_path of a Nomad client with the given configuration files. The default is that of a current
// Nomad. An older one has only the first directory.
func PluginDirs(files []string) []string {
	return filepath.SplitList(cmp.Or(setting(files, "cni_path"), "/opt/cni/bin:/usr/libexec/cni"))
}

// ConfigDir returns its cni_config_dir.
func ConfigDir(files []string) string {
	return cmp.Or(setting(files, "cni_config_dir"), "/opt/cni/config")
}

func setting(paths []string, key string) string {
	files, _ := nomadfiles.Read(paths) // at worst, an error names the directories that lack a plugin
	return files.Setting("client", key)
}
