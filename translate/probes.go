package translate

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
)

// ProbeState has the results of a container's probes since its last start.
type ProbeState struct {
	// Started is true if the container has no startup probe, or the probe has succeeded. Ready is true if the
	// container has no readiness probe, or the probe's last result was a success.
	Started, Ready bool
}

// ProbeRuns reports whether the agent will run the probe. Exec probes run with every driver. Network probes run only
// with docker and qemu. It returns false if p is nil.
func ProbeRuns(p *corev1.Probe, driver string) bool {
	return p != nil && (p.Exec != nil || probesNetwork(driver))
}

// probesNetwork reports whether the agent runs network probes and HTTP hooks for tasks of the given Nomad driver.
func probesNetwork(driver string) bool { return driver == DriverDocker || driver == DriverQemu }

// vmReadyCommands maps each value of [AnnotationVMReady] to the command for the VM's startup probe.
var vmReadyCommands = map[string][]string{
	"agent":      {"true"},
	"cloud-init": vmboot.CloudInitProbe,
}

// WithVMStartupProbe returns a copy of c with the startup probe that [AnnotationVMReady] requests. The probe retries
// until it succeeds.
//
// The result is c itself if the annotation is missing or invalid, the pod has no runtimeClassName, or c already has a
// startup probe.
func WithVMStartupProbe(pod *corev1.Pod, c *corev1.Container) *corev1.Container {
	command := vmReadyCommands[pod.Annotations[AnnotationVMReady]]
	if command == nil || pod.Spec.RuntimeClassName == nil || c.StartupProbe != nil {
		return c
	}
	out := c.DeepCopy()
	out.StartupProbe = &corev1.Probe{
		ProbeHandler:  corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: command}},
		PeriodSeconds: 2, TimeoutSeconds: 600, FailureThreshold: math.MaxInt32,
	}
	return out
}

// probeCommand returns the command of an exec probe. It expands $(NAME) only for variables with a literal value, as the
// kubelet does (pkg/kubelet/container/helpers.go, ExpandContainerCommandOnlyStatic).
func (b *builder) probeCommand(c *corev1.Container, command []string) []string {
	env := map[string]text{}
	for i := range c.Env {
		env[c.Env[i].Name] = literal(c.Env[i].Value)
	}
	out := make([]string, len(command))
	lookup := func(name string) (text, bool) { v, ok := env[name]; return v, ok }
	for i, s := range command {
		out[i], _ = b.used.variables.expand(s, lookup).static() // all values are literals
	}
	return out
}

type namedProbe struct {
	name string
	*corev1.Probe
}

// probes returns the probes of a container. Ordinary init containers have none.
func (c *container) probes() []namedProbe {
	all := []namedProbe{
		{"livenessProbe", c.LivenessProbe}, {"readinessProbe", c.ReadinessProbe}, {"startupProbe", c.StartupProbe},
	}
	return slices.DeleteFunc(all, func(p namedProbe) bool { return p.Probe == nil || c.init && !c.sidecar })
}

// noteProbes warns the user about each probe that the driver cannot run.
func (b *builder) noteProbes(c *container) {
	for _, p := range c.probes() {
		if !ProbeRuns(p.Probe, b.runtime.Driver) {
			b.note(c.path+"."+p.name, "is not run: driver %s supports only exec probes", b.runtime.Driver)
		}
	}
}
