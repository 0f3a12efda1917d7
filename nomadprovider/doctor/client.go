package doctor

import (
	"context"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// checkClient checks the attributes of a Nomad client. It also checks the client's configuration if the token can read
// it.
func (d *Doctor) checkClient(ctx context.Context, r *report.Report, c poolClient) {
	where := "client " + c.node.Name
	version(r, where, c.node.Attributes["nomad.version"])
	securityFixes(r, where, c.node.Attributes["nomad.version"])
	r.Add(hostcheck.Kernel(where, c.node.Attributes["kernel.version"])...)
	d.drivers(r, where, c)
	sharedMounts(r, where, c)
	d.cni(r, where, c)
	d.podNetwork(r, where, c)
	d.accelerator(r, where, c)
	cpuScale(r, where, c)
	clientGPUs(r, where, c)
	userNamespaces(r, where, c)
	agent, err := d.readClientAgent(ctx, c.node)
	hostNamespaces(r, where, c, agent)
	sandboxRuntime(r, where, c, agent)
	vmPodRuntime(r, where, c, agent)
	if err != nil {
		r.Add(report.Check{Where: where, What: "agent settings", Result: report.Unknown, Found: err.Error(),
			Breaks: "an outage of Nomad's servers may kill pods",
			Remedy: "compare the client's configuration with deploy/nomad/client.hcl:\n" +
				"grep -A4 -E 'nomad_retry|max_kill_timeout|gc_max_allocs|allow_|http_max_conns' /etc/nomad.d/*.hcl"})
		return
	}
	for _, s := range clientSettings {
		s.check(r, where, agent)
	}
	qemuArguments(r, where, c, agent)
	if slices.Contains(drivers(c), translate.DriverDocker) {
		if !slices.Contains(agent.plugin("docker").list("allow_runtimes"), runtimespec.Runtime) {
			r.Add(report.Check{Where: where, What: "docker allow_runtimes", Result: report.Fail,
				Found: "missing: " + runtimespec.Runtime, Breaks: "containers fail to start on this client",
				Remedy:     `add "nomad-kubelet" to plugin "docker" { config { allow_runtimes } }`,
				SideEffect: "all docker jobs can use this runtime"})
		}
		capabilities(r, where, agent, c.vn.HostAccess.Capabilities)
		if c.vn.HostAccess.Privileged && !agent.plugin("docker").boolean("allow_privileged") {
			r.Add(report.Check{Where: where, What: "docker privileged", Result: report.Warn, Found: "off",
				Breaks: "privileged pods fail to start, although hostAccess allows them",
				Remedy: `set plugin "docker" { config { allow_privileged = true } }`})
		}
	}
}

// drivers returns the Nomad drivers of the virtual node's runtimes.
func drivers(c poolClient) []string {
	var out []string
	for _, rt := range c.vn.Runtimes {
		if !slices.Contains(out, rt.Driver) {
			out = append(out, rt.Driver)
		}
	}
	slices.Sort(out)
	return out
}

func (d *Doctor) drivers(r *report.Report, where string, c poolClient) {
	for _, name := range drivers(c) {
		info := c.node.Drivers[name]
		if info == nil || !info.Detected || !info.Healthy {
			found := "not installed"
			if info != nil && info.Detected {
				found = "unhealthy: " + info.HealthDescription
			}
			r.Add(report.Check{Where: where, What: "driver " + name, Result: report.Warn, Found: found,
				Breaks: "this client gets no pods that use the driver", Remedy: driverRemedy(name)})
			continue
		}
		version := c.node.Attributes["driver."+name+".version"]
		if name != translate.DriverDocker {
			r.OK(where, "driver "+name, version)
			continue
		}
		dockerVersion(r, where, version)
		// The driver reports this attribute only if volumes are enabled
		// (Nomad's drivers/docker/fingerprint.go).
		if on := c.node.Attributes["driver.docker.volumes.enabled"]; on != "1" && on != "true" {
			r.Add(report.Check{Where: where, What: "driver docker", Result: report.Warn,
				Found:      version + ", volumes are off",
				Breaks:     "pods with hostPath volumes fail to start",
				Remedy:     `set plugin "docker" { config { volumes { enabled = true } } }`,
				SideEffect: "all docker jobs can mount directories of the client"})
		} else {
			r.OK(where, "driver docker", version+", volumes on")
		}
		if !unready(r, where, "runtime "+runtimespec.Runtime, readiness.Runtime, c) {
			podRuntime(r, where, c.node.Attributes[translate.RuntimesAttribute])
		}
		if cause := readiness.Namespaces.In(c.node.Meta); cause != "" && c.vn.Network == translate.NetworkNetbridge {
			r.Add(report.Check{Where: where, What: "namespaces of pods", Result: report.Warn, Found: cause,
				Breaks: "new pods of the virtual node start more slowly, and this client gets none with hostUsers: false",
				Remedy: "see docs/design/pod-namespaces.md"})
		}
		if exec := c.node.Drivers["raw_exec"]; c.node.Meta[translate.AgentMeta] == "" && (exec == nil || !exec.Healthy) {
			r.Add(report.Check{Where: where, What: "driver raw_exec", Result: report.Fail, Found: "off",
				Breaks:     "nomad-kubelet's agent cannot run, so this client gets no pods",
				Remedy:     `set plugin "raw_exec" { config { enabled = true } }`,
				SideEffect: "everybody who can submit jobs gets root on this client (SECURITY.md)"})
		}
		if !unready(r, where, checkAgent, readiness.Agent, c) {
			podAgent(r, where, c.node.Meta[translate.AgentMeta])
		}
	}
}

// unready adds a failed check if the client's metadata has a problem, and reports whether it did.
func unready(r *report.Report, where, what string, p readiness.Problem, c poolClient) bool {
	cause := p.In(c.node.Meta)
	if cause != "" {
		r.Add(report.Check{Where: where, What: what, Result: report.Fail, Found: cause,
			Breaks: "this client gets no new pods that need it; its running pods stay",
			Remedy: `see "A client gets no new pods" in docs/operate/troubleshooting.md`})
	}
	return cause != ""
}

// podRuntime checks that Docker has the runtime for the containers of pods.
func podRuntime(r *report.Report, where, runtimes string) {
	what := "runtime " + runtimespec.Runtime
	if slices.Contains(strings.Split(runtimes, ","), runtimespec.Runtime) {
		r.OK(where, what, "installed")
		return
	}
	r.Add(report.Check{Where: where, What: what, Result: report.Fail, Found: "not installed",
		Breaks: "this client gets no pods with containers",
		Remedy: installPackage})
}

// podAgent checks the version of nomad-kubelet's agent. nomad-kubelet writes this version to the client's metadata
// when it connects to the agent.
func podAgent(r *report.Report, where, version string) {
	const what = checkAgent
	const breaks = "this client gets no pods"
	switch v := agentversion.Parse(version); {
	case v == 0:
		r.Add(report.Check{Where: where, What: what, Result: report.Fail, Found: "not connected", Breaks: breaks,
			Remedy: "run nomad-kubelet nomad-setup, and install the Helm chart (docs/install/gitops.md)"})
	case !v.Has(agentversion.Pods):
		r.Add(report.Check{Where: where, What: what, Result: report.Fail, Found: "version " + version + " is too old",
			Breaks: breaks, Remedy: "upgrade the client with nomad-kubelet client-setup (docs/install/clients.md)"})
	default:
		r.OK(where, what, "version "+version)
	}
}

// bridgePlugins are the CNI plugins of Nomad's bridge network
// (Nomad's client/allocrunner/networking_bridge_linux.go).
var bridgePlugins = []string{"bridge", "firewall", "host-local", "loopback", "portmap"}

// customPlugins are the CNI plugins that doctor requires for a custom CNI network. doctor assumes that this network is
// netbridge.
var customPlugins = []string{"bridge", "loopback"}

func (d *Doctor) cni(r *report.Report, where string, c poolClient) {
	if !networked(c.vn) {
		return
	}
	var missing []string
	plugins := bridgePlugins
	if _, custom := c.vn.Network.CNI(); custom {
		plugins = customPlugins
	}
	for _, p := range plugins {
		if c.node.Attributes["plugins.cni.version."+p] == "" {
			missing = append(missing, p)
		}
	}
	if len(missing) == 0 {
		r.OK(where, "CNI plugins", strings.Join(plugins, ", "))
		return
	}
	r.Add(report.Check{Where: where, What: "CNI plugins", Result: report.Fail,
		Found:  "missing: " + strings.Join(missing, ", "),
		Breaks: "this client gets no pods, except those with hostNetwork",
		Remedy: hostcheck.CNIPluginsRemedy})
}

// podNetwork checks whether netbridge is ready on the client.
func (d *Doctor) podNetwork(r *report.Report, where string, c poolClient) {
	const what = "pod network"
	switch {
	case c.vn.Network != translate.NetworkNetbridge:
	case c.node.Status == api.NodeStatusReady && c.node.SchedulingEligibility != api.NodeSchedulingIneligible &&
		unready(r, where, what, readiness.Network, c): // a drain or a shutdown stops netbridge
	case c.node.Meta[translate.NetbridgeMeta] == translate.NetbridgeReady:
		r.OK(where, what, "netbridge is ready")
	default:
		r.Add(report.Check{Where: where, What: what, Result: report.Fail, Found: "netbridge is not ready",
			Breaks: "this client gets no pods",
			Remedy: "start the netbridge agent on the client, and run there: netbridge doctor --config FILE"})
	}
}

// accelerator warns if a client that runs VMs lacks KVM, or if that is unknown. An operator's choice counts.
func (d *Doctor) accelerator(r *report.Report, where string, c poolClient) {
	const what = checkAccelerator
	info := c.node.Drivers[translate.DriverQemu]
	if !slices.Contains(drivers(c), translate.DriverQemu) || info == nil || !info.Healthy {
		return
	}
	found, test := c.node.Meta[translate.AcceleratorMeta], kvmtest.In(c.node.Meta)
	check := report.Check{Where: where, What: what, Result: report.Warn, Found: found + ": " + test.Error}
	switch own := found == "" || found == test.Result; {
	case own && test.Broken:
		check.Found, check.Breaks = "qemu runs no guest: "+test.Error, "no VM starts on this client"
		check.Remedy = "repair qemu on the client. The test is repeated within 10 minutes"
	case found == "":
		check.Found, check.Breaks = "unknown", "this client gets no VMs until its test of KVM has ended"
		check.Remedy = "wait a minute. The test needs the agent, and 128 MiB on the client. To skip it, set client { meta { " +
			translate.AcceleratorMeta + ` = "kvm" } }`
	case own && found == translate.AcceleratorTCG:
		check.Breaks = "VMs are emulated on this client, which is slow, and no security boundary"
		check.Remedy = "give the client a working /dev/kvm. To repeat the test at once: nomad node meta apply -node-id " +
			c.node.ID + " -unset " + translate.AcceleratorMeta
	default:
		r.OK(where, what, found)
		return
	}
	r.Add(check)
}

// dockerCaps are Docker's default capabilities. Nomad's allow_caps must contain all of them. Otherwise Nomad rejects
// containers that add or drop capabilities.
var dockerCaps = []string{"audit_write", "chown", "dac_override", "fowner", "fsetid", "kill", "mknod",
	"net_bind_service", "net_raw", "setfcap", "setgid", "setpcap", "setuid", "sys_chroot"}

// capabilities checks the client's setting allow_caps. The setting must include Docker's default Linux capabilities,
// and all capabilities that the virtual node allows in hostAccess.
func capabilities(r *report.Report, where string, agent *agentSelf, hostAccess []string) {
	have := agent.plugin("docker").list("allow_caps")
	if slices.Contains(have, "all") {
		r.OK(where, "docker allow_caps", "all")
		return
	}
	want := slices.Clone(dockerCaps)
	if have == nil {
		// By default, Nomad allows Docker's default capabilities except net_raw (Nomad's
		// drivers/shared/capabilities/defaults.go).
		have = slices.DeleteFunc(slices.Clone(dockerCaps), func(c string) bool { return c == "net_raw" })
	}
	for _, c := range hostAccess {
		if c = strings.ToLower(strings.TrimPrefix(c, "CAP_")); !slices.Contains(want, c) {
			want = append(want, c)
		}
	}
	missing := slices.DeleteFunc(want, func(c string) bool { return slices.Contains(have, c) })
	if len(missing) == 0 {
		r.OK(where, "docker allow_caps", "complete")
		return
	}
	r.Add(report.Check{Where: where, What: "docker allow_caps", Result: report.Warn,
		Found:      "missing: " + strings.Join(missing, ", "),
		Breaks:     "containers that add or drop capabilities may fail to start; ping needs net_raw",
		Remedy:     `set allow_caps of plugin "docker" as in deploy/nomad/client.hcl`,
		SideEffect: "all docker jobs can ask for these capabilities, and get net_raw by default"})
}
