package install

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
)

// nomadFile is one of the user's files in Nomad's configuration directory.
type nomadFile struct{ path, text string }

// dockerConfig returns the block config of a file's last plugin "docker". It has no items if there is none.
func dockerConfig(text string) (config hclItem, err error) {
	file, err := parseHCL(text)
	for _, plugin := range file.find("plugin", "docker") {
		config = hclItem{}
		for _, block := range plugin.find("config") {
			config.items = append(config.items, block.items...)
		}
	}
	return config, err
}

// dockerWarnings says what the user must change so that Nomad has our settings for Docker. Nomad does not merge them: it
// takes those of the last file that has any. The files must be sorted by name.
func dockerWarnings(files []nomadFile) (warnings []string) {
	var last nomadFile
	var theirs hclItem
	for _, f := range files {
		if config, err := dockerConfig(f.text); err != nil {
			warnings = append(warnings, fmt.Sprintf("%s is not checked, because %v. Run nomad config validate.", f.path, err))
		} else if len(config.items) > 0 {
			last, theirs = f, config
		}
	}
	if last.path == "" {
		return warnings
	}
	if filepath.Base(last.path) < settingsFile {
		return append(warnings, `Nomad ignores the plugin "docker" block in `+last.path+", because it reads "+settingsFile+
			" later.\nGive your file a name that sorts after that one, and run client-setup again.")
	}
	ours, _ := dockerConfig(deploynomad.Client) // a test parses it
	if missing := missingItems(ours, theirs); len(missing) > 0 {
		isJSON := strings.HasPrefix(strings.TrimLeft(last.text, "\ufeff \t\r\n"), "{")
		warnings = append(warnings, last.path+` has a plugin "docker" block, so Nomad ignores ours. Pods need the lines below.`+
			"\nMerge them into its block config, in place of lines with the same key. Then run: "+restartNomad+"\n\n"+
			formatItems(missing, "    ", isJSON))
	}
	return warnings
}

// missingItems returns what a block of the user lacks. A list must have our values, and a switch that we turn on must be
// on. Other values are the user's choice.
func missingItems(ours, theirs hclItem) (missing []hclItem) {
	for _, want := range ours.items {
		var have hclItem
		for _, item := range theirs.find(want.key) {
			have.values, have.items = item.values, append(have.items, item.items...)
		}
		var lacks bool
		switch {
		case want.key == "logging" && len(have.items) > 0: // our options may not fit the user's type
		case len(want.items) > 0:
			want.items = missingItems(want, have)
			lacks = len(want.items) > 0
		case want.isList:
			added := slices.DeleteFunc(slices.Clone(want.values), func(value string) bool {
				// We list Nomad's default runtimes only to keep them.
				isDefault := value == `"nvidia"` || value == `"runc"`
				return isDefault && len(have.values) > 0 || allows(want.key, have.values, unquote(value))
			})
			want.values, lacks = slices.Concat(have.values, added), len(added) > 0
		case want.values[0] == "true":
			lacks = !allows(want.key, have.values, "true")
		case want.values[0] != "false":
			lacks = len(have.values) == 0
		}
		if lacks {
			missing = append(missing, want)
		}
	}
	return missing
}

// allows reports whether the values of a setting have the wanted one.
func allows(key string, values []string, want string) bool {
	return slices.ContainsFunc(values, func(value string) bool {
		if value = unquote(value); key != "allow_caps" {
			return value == want
		}
		value = strings.TrimPrefix(strings.ToLower(strings.TrimSpace(value)), "cap_")
		return value == want || value == "all"
	})
}

func formatItems(items []hclItem, indent string, isJSON bool) string {
	setting, block, separator := "%s%s = %s", "%s%s {\n%s\n%[1]s}", "\n"
	if isJSON {
		setting, block, separator = "%s%q: %s", "%s%q: [{\n%s\n%[1]s}]", ",\n" // HCL 1 can take a plain object for a label
	}
	var lines []string
	for _, item := range items {
		format, value := setting, strings.Join(item.values, ", ")
		if len(item.items) > 0 {
			format, value = block, formatItems(item.items, indent+"  ", isJSON)
		} else if item.isList {
			value = "[" + value + "]"
		}
		lines = append(lines, fmt.Sprintf(format, indent, item.key, value))
	}
	return strings.Join(lines, separator)
}
