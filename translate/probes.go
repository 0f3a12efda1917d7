package translate

import (
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// ProbeState is the state of a container's probes in its current run.
type ProbeState struct {
	// Started is true if the startup probe has succeeded or there is none. Ready is true if the last result of the
	// readiness probe was a success or there is none.
	Started, Ready bool
}

// ProbeRuns reports whether a probe is run with the driver. The agent on the pod's client runs it.
func ProbeRuns(p *corev1.Probe, driver string) bool {
	return p != nil && (p.Exec != nil || probesNetwork(driver))
}

// probesNetwork reports whether the agent runs network probes and HTTP hooks with the driver.
func probesNetwork(driver string) bool { return driver == DriverDocker || driver == DriverQemu }

// vmReadyCommands are the commands of the startup probe for the values of [AnnotationVMReady].
var vmReadyCommands = map[string][]string{
	"agent": {"true"},
	// Exit code 2 means success with warnings (cloud-init, doc/rtd/explanation/return_codes.rst).
	"cloud-init": {"sh", "-c", "cloud-init status --wait; code=$?; [ $code -eq 0 ] || [ $code -eq 2 ]"},
}

// WithReadiness returns the container with the startup probe for [AnnotationVMReady]. This probe never gives up.
func WithReadiness(pod *corev1.Pod, c *corev1.Container) *corev1.Container {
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

// ProbeCommand returns the command of an exec probe. It expands $(NAME) only for variables with a literal value, as the
// kubelet does (pkg/kubelet/container/helpers.go, ExpandContainerCommandOnlyStatic).
func ProbeCommand(c *corev1.Container, command []string) []string {
	env := map[string]text{}
	for i := range c.Env {
		env[c.Env[i].Name] = literal(c.Env[i].Value)
	}
	out := make([]string, len(command))
	for i, s := range command {
		for _, seg := range expand(s, func(name string) (text, bool) { v, ok := env[name]; return v, ok }) {
			out[i] += seg.lit
		}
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

// noteProbes adds notes on probes that are not run.
func (b *builder) noteProbes(c *container) {
	for _, p := range c.probes() {
		if !ProbeRuns(p.Probe, b.runtime.Driver) {
			b.note(c.path+"."+p.name, "is not run: driver %s supports only exec probes", b.runtime.Driver)
		}
	}
}
