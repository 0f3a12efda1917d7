// Package nomadfiles lists and reads the configuration files of a Nomad agent, as the agent does.
//
// Nomad's API tells its settings only to a token that can also read the logs of all agents.
package nomadfiles

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/hcl1"
)

// List returns the files for values of the flag -config, in the order in which Nomad reads them.
func List(configs ...string) (paths []string) {
	for _, config := range configs {
		entries, err := os.ReadDir(config)
		if err != nil { // it is a file, or else [Read] reports the error
			paths = append(paths, config)
		}
		for _, e := range entries {
			ext := filepath.Ext(e.Name())
			if !e.IsDir() && (ext == ".hcl" || ext == ".json") && !strings.HasPrefix(e.Name(), ".#") { // a lock of Emacs
				paths = append(paths, filepath.Join(config, e.Name()))
			}
		}
	}
	return paths
}

// A File is in HCL 1 or JSON.
type File struct {
	Path string
	JSON bool
	// Item is empty if Invalid is set.
	hcl1.Item
	Invalid error
}

// Parse returns the file with a text.
func Parse(path, text string) File {
	item, err := hcl1.Parse(text)
	return File{path, strings.HasPrefix(strings.TrimLeft(text, "\ufeff \t\r\n"), "{"), item, err}
}

// Plugin returns the block config of the file's last plugin with a name. It has no items if there is none.
func (f File) Plugin(name string) (config hcl1.Item) {
	for _, plugin := range f.Find("plugin", name) {
		config = hcl1.Item{}
		for _, block := range plugin.Find("config") {
			config.Items = append(config.Items, block.Items...)
		}
	}
	return config
}

// Files are in Nomad's order.
type Files []File

// Read returns the files that it can read, and the errors of the others.
func Read(paths []string) (files Files, err error) {
	for _, path := range paths {
		if text, readErr := os.ReadFile(path); readErr != nil {
			err = errors.Join(err, readErr)
		} else {
			files = append(files, Parse(path, string(text)))
		}
	}
	return files, err
}

// Invalid returns an error for each file whose settings are unknown.
func (files Files) Invalid() (err error) {
	for _, f := range files {
		if f.Invalid != nil {
			err = errors.Join(err, fmt.Errorf("read %s: %w", f.Path, f.Invalid))
		}
	}
	return err
}

// Plugin returns the settings of a plugin, and their file. Nomad does not merge them: it takes those of the last file
// that has any.
func (files Files) Plugin(name string) (config hcl1.Item, from File) {
	for _, f := range files {
		if own := f.Plugin(name); len(own.Items) > 0 {
			config, from = own, f
		}
	}
	return config, from
}

// Setting returns the last value at a path that is not empty. It is not for plugins.
func (files Files) Setting(path ...string) string {
	var all hcl1.Item
	for _, f := range files {
		all.Items = append(all.Items, f.Items...)
	}
	return last(all, path...)
}

// DockerAuth returns the setting "config" or "helper" of the Docker driver's block "auth". The older form in the
// client's options counts only if the plugin has no settings.
func (files Files) DockerAuth(key string) string {
	if docker, _ := files.Plugin("docker"); len(docker.Items) > 0 {
		return last(docker, "auth", key)
	}
	return files.Setting("client", "options", "docker.auth."+key)
}

func last(in hcl1.Item, path ...string) (value string) {
	for _, item := range in.Find(path...) {
		if len(item.Values) == 1 && hcl1.Unquote(item.Values[0]) != "" {
			value = hcl1.Unquote(item.Values[0])
		}
	}
	return value
}
