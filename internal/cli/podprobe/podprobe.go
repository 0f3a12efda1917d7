// Package podprobe has the tests of pods that "test --thorough" and "dev prove" run.
package podprobe

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
)

// A Probe tries a behaviour of pods that depends on something that Nomad or Docker does not promise. The file
// internal/contract/assume/assume.go lists these names, directories and error texts.
type Probe struct {
	Name string
	// Breaks describes what a failure means for the user's pods.
	Breaks string
	run    func(context.Context, *probePod) error
}

// Names returns the names of [All].
func Names() (names []string) {
	for _, p := range All {
		names = append(names, p.Name)
	}
	return names
}

// A Target is where a probe creates its pod.
type Target struct {
	API typedcorev1.CoreV1Interface
	// In is a namespace, and Kubectl returns a command for it.
	In      string
	Kubectl func(ctx context.Context, args ...string) *exec.Cmd
	Node    string
	// Image has busybox.
	Image string
}

// Run leaves its pod behind, unless that has a long grace period. The error describes the pod.
func (p Probe) Run(ctx context.Context, t Target, timeout time.Duration) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	pod := &probePod{Target: t, name: strings.ReplaceAll(p.Name, " ", "-")}
	defer pod.removeIfSlow(context.WithoutCancel(ctx))
	if err := p.run(limited, pod); err != nil {
		return fmt.Errorf("%w%s", err, Describe(ctx, t.API, pod.Pod))
	}
	return nil
}
