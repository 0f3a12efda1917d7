package translate

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// lifecycle sets when the container's task starts, and checks the container's hooks and probes.
func (b *builder) lifecycle(c *container) {
	if c.init {
		// Nomad starts all prestart tasks together, before the main tasks. The runtime makes them start one after the
		// other; see [builder.rule].
		c.task.Lifecycle = &api.TaskLifecycle{Hook: api.TaskLifecycleHookPrestart, Sidecar: c.sidecar}
	}
	if c.Lifecycle != nil {
		b.hooks(c)
	}
	b.noteProbes(c)
}

// hooks translates the container's field "lifecycle". It warns the user about each hook that the agent will not run,
// and sets the stop signal.
func (b *builder) hooks(c *container) {
	l := c.Lifecycle
	for _, h := range []struct {
		name    string
		handler *corev1.LifecycleHandler
	}{{"postStart", l.PostStart}, {"preStop", l.PreStop}} {
		field := c.path + ".lifecycle." + h.name
		switch {
		case h.handler == nil:
		case h.handler.TCPSocket != nil:
			b.note(field+".tcpSocket", "is not run, as on a kubelet")
		case !HookRuns(h.handler, b.runtime.Driver):
			b.note(field, "is not run: driver %s does not support commands and signals in a task", b.runtime.Driver)
		case h.handler.HTTPGet != nil && !probesNetwork(b.runtime.Driver):
			b.note(field+".httpGet", "is not run: driver %s does not support it", b.runtime.Driver)
		}
	}
	switch signal := stopSignal(c); {
	case signal == "", b.runtime.Driver == DriverQemu:
	case slices.Contains(nomadSignals, signal):
		c.task.KillSignal = signal
	default:
		b.note(c.path+".lifecycle.stopSignal",
			"Nomad does not know %s: if Nomad stops the container instead of the agent, it sends the default signal", signal)
	}
}

func stopSignal(c *container) string { return string(firstSet(firstSet(c.Lifecycle).StopSignal)) }

// nomadSignals are in the attribute os.signals of a Linux client. Nomad places no task with another kill signal.
var nomadSignals = []string{
	"SIGABRT", "SIGALRM", "SIGBUS", "SIGCONT", "SIGFPE", "SIGHUP", "SIGILL", "SIGINT", "SIGIO", "SIGIOT", "SIGKILL",
	"SIGPIPE", "SIGPROF", "SIGQUIT", "SIGSEGV", "SIGSTOP", "SIGSYS", "SIGTERM", "SIGTRAP", "SIGTSTP", "SIGTTIN",
	"SIGTTOU", "SIGUSR1", "SIGUSR2", "SIGWINCH", "SIGXCPU", "SIGXFSZ",
}

// HookRuns reports whether the agent will run the hook. The result is false for a nil hook, a tcpSocket hook, and all
// hooks of the mock driver.
func HookRuns(h *corev1.LifecycleHandler, driver string) bool {
	return h != nil && h.TCPSocket == nil && driver != DriverMock
}

// rule returns the conditions for the container's start. Nomad's own order does not count, because Nomad takes a
// sleeper for a running container. The conditions are the kubelet's (pkg/kubelet/kuberuntime, computePodActions and
// startContainer):
//   - Init containers start one after the other, and the main containers after the last one.
//   - A sidecar's startup probe delays all later containers.
//   - The postStart hook of any container delays all later containers.
func (b *builder) rule(c *container) *runtimespec.Rule {
	r := &runtimespec.Rule{}
	inits := b.pod.Spec.InitContainers
	if c.init && c.index > 0 {
		r.After = []string{TaskName(inits[c.index-1].Name)}
	}
	if !c.init {
		if n := len(inits); n > 0 {
			r.After = append(r.After, TaskName(inits[n-1].Name))
		}
		for i := range c.index - len(inits) {
			if BlocksNext(b.pod, len(inits)+i, b.runtime.Driver) {
				r.After = append(r.After, TaskName(b.pod.Spec.Containers[i].Name))
			}
		}
	}
	switch holds := BlocksNext(b.pod, c.index, b.runtime.Driver); {
	case holds && c.sidecar:
		r.Done = runtimespec.DoneReady
	case holds:
		r.Done = runtimespec.DoneHooked
	case c.sidecar:
		r.Done = runtimespec.DoneStarted
	}
	return r
}

// BlocksNext reports whether the next container must wait for the startup probe or the postStart hook of container i.
// The index i counts the init containers first, then the main containers.
func BlocksNext(pod *corev1.Pod, i int, driver string) bool {
	postStart := func(c *corev1.Container) bool { return c.Lifecycle != nil && HookRuns(c.Lifecycle.PostStart, driver) }
	if inits := len(pod.Spec.InitContainers); i >= inits {
		return postStart(&pod.Spec.Containers[i-inits])
	}
	c := &pod.Spec.InitContainers[i]
	return Sidecar(c) && (ProbeRuns(c.StartupProbe, driver) || postStart(c))
}

// forAgent returns the container's hooks, probes and stop settings for the agent, as a [podspec.Container] in JSON.
func (b *builder) forAgent(c *container) json.RawMessage {
	spec := WithVMStartupProbe(b.pod, c.Container)
	out := podspec.Container{
		Name: c.Name, StopSignal: stopSignal(c), Grace: int64(b.gracePeriod() / time.Second),
		Restarts:    RestartsAfter(b.pod, c.Container, c.init, 1),
		HostNetwork: b.pod.Spec.HostNetwork || b.in.Node.Network == NetworkHost,
	}
	if l := c.Lifecycle; l != nil {
		if HookRuns(l.PostStart, b.runtime.Driver) {
			out.PostStart = l.PostStart
		}
		if HookRuns(l.PreStop, b.runtime.Driver) {
			out.PreStop = l.PreStop
		}
	}
	if !c.init || c.sidecar {
		out.Liveness, out.Readiness = b.probe(spec, spec.LivenessProbe), b.probe(spec, spec.ReadinessProbe)
		out.Startup = b.probe(spec, spec.StartupProbe)
	}
	for _, p := range c.Ports {
		if p.Name != "" {
			if out.Ports == nil {
				out.Ports = map[string]int32{}
			}
			out.Ports[p.Name] = p.ContainerPort
		}
	}
	if c.sidecar {
		out.Sidecar = c.index + 1
	}
	data, _ := json.Marshal(out) // the type always marshals
	return data
}

// probe prepares a probe for the agent. It returns nil if the driver cannot run the probe.
func (b *builder) probe(c *corev1.Container, p *corev1.Probe) *corev1.Probe {
	if !ProbeRuns(p, b.runtime.Driver) {
		return nil
	}
	if p.Exec != nil {
		p = p.DeepCopy()
		p.Exec.Command = b.probeCommand(c, p.Exec.Command)
	}
	return p
}

// restart sets the task's restart policy in Nomad, and tells the runtime when the container may restart.
//
// If a task fails and has no restarts left, Nomad stops all other tasks of the pod. Kubernetes never does that. So a
// pod with several tasks gets unlimited restarts in Nomad. The runtime applies the back-off, and blocks a container
// that must not run again.
func (b *builder) restart(c *container) {
	for _, r := range c.RestartPolicyRules {
		if r.Action != corev1.ContainerRestartRuleActionRestart {
			b.reject(c.path+".restartPolicyRules", "action %s is not supported: Nomad can restart only the container", r.Action)
		}
	}
	c.runtimeSpec.Rule, c.runtimeSpec.Lifecycle = b.rule(c), b.forAgent(c)
	never := len(c.RestartPolicyRules) == 0 && !RestartsAfter(b.pod, c.Container, c.init, 1)
	// A sleeper may have to wait for the image, the volumes or the NetworkPolicies first.
	sleeps := b.sleepsForInputs() || (len(b.awaited) > 0 || b.underPolicies()) && b.runtime.Driver == DriverDocker
	if never && len(b.pod.Spec.InitContainers) == 0 && len(b.pod.Spec.Containers) == 1 && !sleeps {
		// The pod's only container must not restart, so turn off Nomad's restarts. This works only for a single task,
		// because Nomad stops all tasks when one has failed.
		c.task.RestartPolicy = &api.RestartPolicy{Attempts: new(0), Mode: new(api.RestartPolicyModeFail)}
		c.runtimeSpec.Once = true
		return
	}
	c.runtimeSpec.Rule.Once, c.runtimeSpec.Rule.Init = never, never && c.init
	if !never {
		c.runtimeSpec.Rule.Final = b.finalCodes(c)
	}
	c.task.RestartPolicy = &api.RestartPolicy{
		Attempts: new(quickRestarts), Interval: new(restartInterval), Delay: new(time.Duration(0)),
		Mode: new(api.RestartPolicyModeDelay), RenderTemplates: new(true),
	}
	if p := c.task.RestartPolicy; b.sleepsForInputs() {
		p.Attempts, p.Interval, p.Delay = new(aliasRestarts), new(aliasInterval), new(aliasDelay)
		if b.agentNamespaces() != "" { // no pause container gives the agent time, so the first attempt usually fails
			p.Attempts, p.Delay = new(aliasRestarts*3/2), new(aliasDelay*2/3)
		}
	}
}

func (b *builder) sleepsForInputs() bool { return b.hasInputs() && b.runtime.Driver == DriverDocker }

// Nomad can try to start a task before the agent has created the alias of its image. With this restart policy, it tries
// again for more than three seconds before it waits for the end of the interval. That covers a short pull.
const (
	aliasRestarts = 24
	aliasInterval = 15 * time.Second
	aliasDelay    = 150 * time.Millisecond
)

// Nomad restarts a task up to quickRestarts times in each restartInterval, and then waits until the interval ends. This
// limit slows down failed image pulls, which the runtime's back-off does not handle.
//
// quickRestarts must be at least 4. A normal crash loop needs up to 4 restarts in 30 s, including starts of the
// sleeper. With a lower value, a crashing container would wait longer than its back-off.
const (
	quickRestarts   = 4
	restartInterval = 30 * time.Second
)

// finalCodes returns the exit codes after which Nomad would restart the task, but Kubernetes would not. The runtime
// blocks these restarts.
func (b *builder) finalCodes(c *container) (codes []int32) {
	// Even in a batch job, Nomad restarts a task after code 0 if a child process was killed for lack of memory, or if
	// Nomad has lost its connection to Docker. An init container must then run again, because Nomad starts the main
	// containers only after it has seen a success.
	onSuccess := !c.init || c.sidecar
	for code := range int32(256) {
		if (code > 0 || onSuccess) && !RestartsAfter(b.pod, c.Container, c.init, code) {
			codes = append(codes, code)
		}
	}
	return codes
}
