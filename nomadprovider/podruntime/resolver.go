package podruntime

import (
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// resolverText returns the resolv.conf of a pod. text is that of Docker.
func resolverText(text string, want *runtimespec.Container) string {
	if want.ResolverAdds {
		return addResolver(text, want.Resolver)
	}
	return withResolver(text, want.Resolver)
}

// withResolver returns a resolv.conf with the lines of [runtimespec.Container.Resolver].
func withResolver(text, own string) (kept string) {
	if own == "" {
		return text
	}
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 1 && slices.Contains([]string{"search", "nameserver", "options"}, words[0]) &&
			!strings.Contains("\n"+own, "\n"+words[0]+" ") {
			kept += strings.Join(words, " ") + "\n"
		}
	}
	return kept + own
}

// addResolver appends the lines of a pod to those of its client, within the kubelet's limits (appendDNSConfig in
// pkg/kubelet/network/dns). An option of the pod replaces the one with its name.
func addResolver(text, own string) (merged string) {
	const maxServers, maxSearches, maxSearchChars = 3, 32, 2048
	lists := map[string][]string{}
	for _, file := range []string{text, own} {
		values := map[string][]string{}
		for line := range strings.Lines(file) {
			switch words := strings.Fields(line); {
			case len(words) < 2:
			case words[0] == "search": // the last one counts
				values["search"] = slices.DeleteFunc(words[1:], func(domain string) bool { return domain == "." })
			case words[0] == "nameserver":
				values["nameserver"] = append(values["nameserver"], words[1])
			case words[0] == "options":
				values["options"] = append(values["options"], words[1:]...)
			}
		}
		for key, list := range values {
			for _, value := range list {
				same := func(other string) bool { return other == value }
				if name, _, _ := strings.Cut(value, ":"); key == "options" {
					same = func(other string) bool { return other == name || strings.HasPrefix(other, name+":") }
				}
				if i := slices.IndexFunc(lists[key], same); i >= 0 {
					lists[key][i] = value
				} else {
					lists[key] = append(lists[key], value)
				}
			}
		}
	}
	searches := lists["search"][:min(len(lists["search"]), maxSearches)]
	for len(strings.Join(searches, " ")) > maxSearchChars {
		searches = searches[:len(searches)-1]
	}
	if len(searches) > 0 {
		merged = "search " + strings.Join(searches, " ") + "\n"
	}
	for _, server := range lists["nameserver"][:min(len(lists["nameserver"]), maxServers)] {
		merged += "nameserver " + server + "\n"
	}
	if len(lists["options"]) > 0 {
		merged += "options " + strings.Join(lists["options"], " ") + "\n"
	}
	return merged
}
