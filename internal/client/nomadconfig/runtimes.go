// Package nomadconfig finds out which runtimes the Nomad client on this machine allows.
//
// It reads Nomad's files. Nomad's API tells its settings only to a token that can also read the logs of all agents.
package nomadconfig

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/hcl1"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Runtimes judges the files of a Nomad that has started at a time. They must be in Nomad's order.
func Runtimes(files []string, started time.Time) (r readiness.Runtimes, err error) {
	var deciding string
	var docker hcl1.Item
	for _, path := range files {
		text, err := os.ReadFile(path)
		config, invalid := Docker(string(text))
		if err = cmp.Or(err, invalid); err != nil {
			return r, fmt.Errorf("read %s: %w", path, err)
		}
		if len(config.Items) > 0 { // Nomad does not merge them
			deciding, docker = path, config
		}
	}
	if info, err := os.Stat(deciding); err == nil && info.ModTime().After(started) && info.ModTime().Before(time.Now()) {
		r.Changed = deciding
	}
	cause := func(runtime string) string {
		for _, list := range docker.Find("allow_runtimes") {
			if slices.ContainsFunc(list.Values, func(v string) bool { return hcl1.Unquote(v) == runtime }) {
				return ""
			}
		}
		return fmt.Sprintf(`allow_runtimes of plugin "docker" in %s lacks %q: `+
			"run nomad-kubelet client-setup on the client, and restart Nomad", cmp.Or(deciding, "Nomad's files"), runtime)
	}
	r.Runtime, r.Sandbox, r.VMPod = cause(runtimespec.Runtime), cause(runtimespec.SandboxRuntime), cause(vmpod.Runtime)
	return r, nil
}

// Docker returns the block config of a file's last plugin "docker". It has no items if there is none.
func Docker(text string) (config hcl1.Item, err error) {
	file, err := hcl1.Parse(text)
	for _, plugin := range file.Find("plugin", "docker") {
		config = hcl1.Item{}
		for _, block := range plugin.Find("config") {
			config.Items = append(config.Items, block.Items...)
		}
	}
	return config, err
}
