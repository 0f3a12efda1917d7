package doctor

import (
	"path"
	"slices"
	"strings"

	utilversion "k8s.io/apimachinery/pkg/util/version"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// restrictsModes reports whether the docker driver of this Nomad version refuses the host's namespaces by default. The
// source is the record of CVE-2026-14373.
func restrictsModes(nomad string) bool {
	v, err := utilversion.ParseGeneric(nomad)
	if err != nil {
		return false
	}
	switch {
	case v.Major() == 1 && v.Minor() == 10:
		return v.Patch() >= 14
	case v.Major() == 1 && v.Minor() == 11:
		return v.Patch() >= 8
	}
	return v.AtLeast(utilversion.MustParseGeneric("2.0.4"))
}

// hostNamespaces checks that the client's docker driver accepts pods with hostPID and hostIPC, if hostAccess allows
// them. agent is nil if the client's settings could not be read.
func hostNamespaces(r *report.Report, where string, client poolClient, agent *agentSelf) {
	nomad, docker := client.node.Attributes["nomad.version"], client.node.Drivers[translate.DriverDocker]
	if !client.hostPID && !client.hostIPC || docker == nil || !docker.Detected || !restrictsModes(nomad) {
		return
	}
	var fields, settings []string
	for _, n := range []struct {
		wanted     bool
		field, key string
	}{{client.hostPID, "hostPID", "pid"}, {client.hostIPC, "hostIPC", "ipc"}} {
		if n.wanted && (agent == nil || !allowsHost(agent.plugin("docker"), n.key)) {
			fields, settings = append(fields, n.field), append(settings, n.key+` = ["host"]`)
		}
	}
	const what = "docker allowed_modes"
	if len(fields) == 0 {
		r.OK(where, what, "complete")
		return
	}
	names := strings.Join(fields, " or ")
	c := report.Check{Where: where, What: what, Result: report.Warn, Found: "Nomad " + nomad + " refuses " + names,
		Breaks:     "pods with " + names + " fail to start, although hostAccess allows them",
		Remedy:     `set plugin "docker" { config { allowed_modes = { ` + strings.Join(settings, ", ") + " } } }",
		SideEffect: "all docker jobs can use these namespaces of the client"}
	if agent == nil {
		c.Result, c.Found = report.Unknown, c.Found+" by default, and the client's settings cannot be read"
	}
	r.Add(c)
}

// allowsHost reports whether the docker plugin allows the mode "host" for a kind of namespace, such as "pid". The
// entries of allowed_modes can have wildcards.
func allowsHost(docker values, kind string) bool {
	return docker.boolean("allow_privileged") ||
		slices.ContainsFunc(docker.block("allowed_modes").list(kind), func(pattern string) bool {
			matches, _ := path.Match(pattern, "host") // an invalid pattern matches nothing
			return matches
		})
}

// block returns a block of a plugin's configuration. Nomad's parser puts such a block into a list.
func (v values) block(key string) values {
	if list, _ := v[key].([]any); len(list) > 0 {
		m, _ := list[0].(map[string]any)
		return m
	}
	return v.sub(key)
}
