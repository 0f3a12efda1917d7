package host

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// systemd writes its own values into the cgroups when it reloads, so these tests reload it.

func (s *site) testResize(t *testing.T) {
	run(t, "kubectl", "patch", "pod", "web-first", "--subresource=resize", "-p", `{"spec": {"containers": [{"name": "c",
		"resources": {"requests": {"memory": "60Mi"}, "limits": {"cpu": "800m", "memory": "96Mi"}}}]}}`)
	awaitOutput(t, "96Mi 0", "get", "pod", "web-first",
		"-o=jsonpath={.status.containerStatuses[0].resources.limits.memory} {.status.containerStatuses[0].restartCount}")
	run(t, onVM("systemctl daemon-reload")...)
	awaitResized(t)
}

func awaitResized(t *testing.T) {
	t.Helper()
	awaitOutput(t, "80000 100000 100663296 0 1", "exec", "web-first", "--", "sh", "-c",
		"cd /sys/fs/cgroup; echo $(cat cpu.max memory.max memory.swap.max memory.oom.group)")
}

func (s *site) testPodCgroup(t *testing.T) {
	s.create(t, "first", "shared")
	p := s.await(t, "shared-first", "runs", phase(corev1.PodRunning))
	slices := "find /sys/fs/cgroup /run/systemd/system.control -name '*pod_" + translate.AllocID(&p.Status)[:8] + "*.slice*'"
	got := run(t, onVM("systemctl daemon-reload; cd $("+slices+" | head -n 1); "+
		"echo $(cat cpu.max memory.max; ls -d docker-*.scope | wc -l)")...)
	if want := "96000 100000 104857600 2"; strings.TrimSpace(got) != want {
		t.Errorf("got the limits and containers %q, want %q", got, want)
	}
	run(t, "kubectl", "delete", "pod", "shared-first")
	until(t, "the slice is gone", func() error {
		left, err := try(onVM(slices)...) // find fails if a cgroup goes away under it
		if err == nil && left != "" {
			err = errors.New(left)
		}
		return err
	})
}
