package install

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/hcl1"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadfiles"
)

// ourDocker returns our settings of the plugin. A test parses them.
func ourDocker() hcl1.Item {
	return nomadfiles.Parse(settingsFile, deploynomad.Client).Plugin("docker")
}

// dockerWarnings says what the user must change so that Nomad has our settings for Docker. Nomad does not merge them: it
// takes those of the last file that has any. The files must be sorted by name.
func dockerWarnings(files nomadfiles.Files) (warnings []string) {
	for _, f := range files {
		if f.Invalid != nil {
			warnings = append(warnings, fmt.Sprintf("%s is not checked, because %v. Run nomad config validate.", f.Path, f.Invalid))
		}
	}
	theirs, last := files.Plugin("docker")
	if last.Path == "" {
		return warnings
	}
	if filepath.Base(last.Path) < settingsFile {
		return append(warnings, `Nomad ignores the plugin "docker" block in `+last.Path+", because it reads "+settingsFile+
			" later.\nGive your file a name that sorts after that one, and run client-setup again.")
	}
	if missing := missingItems(ourDocker(), theirs); len(missing) > 0 {
		effect := ""
		if len(theirs.Find("infra_image")) == 0 {
			effect = "\ninfra_image changes the pause image of all Docker jobs in a bridge or CNI network."
		}
		warnings = append(warnings, last.Path+` has a plugin "docker" block, so Nomad ignores ours. Pods need the lines below.`+
			"\nMerge them into its block config, in place of lines with the same key. Then run: "+restartNomad+effect+"\n\n"+
			formatItems(missing, "    ", last.JSON))
	}
	return warnings
}

// missingItems returns what a block of the user lacks. A list must have our values, and a switch that we turn on must be
// on. Other values are the user's choice.
func missingItems(ours, theirs hcl1.Item) (missing []hcl1.Item) {
	for _, want := range ours.Items {
		var have hcl1.Item
		for _, item := range theirs.Find(want.Key) {
			have.Values, have.Items = item.Values, append(have.Items, item.Items...)
		}
		var lacks bool
		switch {
		case want.Key == "logging" && len(have.Items) > 0: // our options may not fit the user's type
		case len(want.Items) > 0:
			want.Items = missingItems(want, have)
			lacks = len(want.Items) > 0
		case want.IsList:
			added := slices.DeleteFunc(slices.Clone(want.Values), func(value string) bool {
				// We list Nomad's default runtimes only to keep them.
				isDefault := value == `"nvidia"` || value == `"runc"`
				return isDefault && len(have.Values) > 0 || allows(want.Key, have.Values, hcl1.Unquote(value))
			})
			want.Values, lacks = slices.Concat(have.Values, added), len(added) > 0
		case want.Values[0] == "true":
			lacks = !allows(want.Key, have.Values, "true")
		case want.Values[0] != "false":
			lacks = len(have.Values) == 0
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
		if value = hcl1.Unquote(value); key != "allow_caps" {
			return value == want
		}
		value = strings.TrimPrefix(strings.ToLower(strings.TrimSpace(value)), "cap_")
		return value == want || value == "all"
	})
}

func formatItems(items []hcl1.Item, indent string, isJSON bool) string {
	setting, block, separator := "%s%s = %s", "%s%s {\n%s\n%[1]s}", "\n"
	if isJSON {
		setting, block, separator = "%s%q: %s", "%s%q: [{\n%s\n%[1]s}]", ",\n" // HCL 1 can take a plain object for a label
	}
	var lines []string
	for _, item := range items {
		format, value := setting, strings.Join(item.Values, ", ")
		if len(item.Items) > 0 {
			format, value = block, formatItems(item.Items, indent+"  ", isJSON)
		} else if item.IsList {
			value = "[" + value + "]"
		}
		lines = append(lines, fmt.Sprintf(format, indent, item.Key, value))
	}
	return strings.Join(lines, separator)
}

// pauseImageNote says what our settings change for the user's jobs, unless a later file replaces them.
func pauseImageNote(files nomadfiles.Files) string {
	if _, last := files.Plugin("docker"); filepath.Base(last.Path) > settingsFile {
		return ""
	}
	ours := ourDocker()
	return "All Docker jobs in a bridge or CNI network get the pause image " + hcl1.Unquote(ours.Find("infra_image")[0].Values[0]) +
		".\nWith a mirror or an allowlist, make sure that Docker can pull it before you restart Nomad.\n"
}
