//test:lane test-docker
package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// secondNodeProcesses is the processLimit of the second virtual node.
const secondNodeProcesses = 64

// A pod that exceeds a limit of disk space is evicted, and its files are deleted. A pod within its limits stays.
//
//test:lane e2e-heavy
func TestDiskLimits(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	start := func(name, script string, opts ...option) *corev1.Pod {
		p := pod(name, script+"; sleep 600", restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
			p.Spec.TerminationGracePeriodSeconds = new(int64(600))
			p.Spec.Volumes = []corev1.Volume{emptyDir("small"), emptyDir("free")}
			p.Spec.Volumes[0].EmptyDir.SizeLimit = new(resource.MustParse("2Mi"))
			c := &p.Spec.Containers[0]
			c.VolumeMounts = []corev1.VolumeMount{{Name: "small", MountPath: "/small"}, {Name: "free", MountPath: "/free"}}
			c.Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("6Mi")}
		})
		for _, change := range opts {
			change(p)
		}
		return create(t, kube, ns, p)
	}
	const write = "dd if=/dev/zero bs=1M "
	const log = "yes $(seq 200) | head -c 1200000; " // its file has two names and a copy, and must count once
	modest := start("modest", "trap exit TERM; "+log+write+"count=1 of=/small/f; "+
		write+"count=3 of=/f; sleep 600 & wait")
	modest = await(t, kube, modest, time.Minute, "ready", ready)
	// The writable layer, the log and the volume exceed the limit only together.
	const together = write + "count=3 of=/f; " + write + "count=2 of=/free/f; yes $(seq 200) | head -c 2000000"
	const total = "exceeds the total limit of containers 6Mi"
	// The same holds for the files that Docker, Nomad and the runtime mount. Some may be read-only.
	const mounts = `for f in /dev/termination-log /etc/hosts /etc/hostname /etc/resolv.conf; do
		head -c 1800000 /dev/zero >>$f || head -c 1800000 /dev/zero >>/f; done`
	const deep = `p=$(yes d/ | head -1100 | tr -d '\n'); mkdir a
		for i in 1 2 3 4; do mkdir -p b/$p; mv a b/$p; mv b a; done`
	withVolume := imageWithVolume(t, ns)
	debugged := await(t, kube, start("debugged", "true"), time.Minute, "ready", ready)
	debug(t, kube, debugged, "d", "", write+"count=7 of=/f; sleep 600 & wait",
		func(*corev1.EphemeralContainer) {})
	vm := create(t, kube, ns, vmPod("vm", cpu("100m"), func(p *corev1.Pod) {
		c := &p.Spec.Containers[0]
		p.Spec.Volumes, c.VolumeMounts = []corev1.Volume{emptyDir("v")}, []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
		c.Command, c.ReadinessProbe = []string{"sh", "-c", write + "count=16 of=/v/f; sync; sleep 600"}, nil
		c.Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("6Mi")}
	}))
	for p, want := range map[*corev1.Pod]string{
		start("volume", write+"count=3 of=/small/f"):           `Usage of EmptyDir volume "small" exceeds the limit "2Mi"`,
		start("total", together):                               total,
		start("mounts", mounts):                                total,
		start("sandbox", mounts, sandboxed):                    total,
		start("image", write+"count=7 of=/data/f", withVolume): total,
		start("crashing", write+"count=3 >>/free/f; exit 1"):   total,
		debugged: total,
		vm:       total,
		start("deep", deep, func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources.Limits[corev1.ResourceEphemeralStorage] = resource.MustParse("100Mi")
		}): "the limit of 4096 levels",
	} {
		p = await(t, kube, p, 3*time.Minute, "failed", phase(corev1.PodFailed))
		if p.Status.Reason != "Evicted" || !strings.Contains(p.Status.Message, want) {
			t.Errorf("%s: got reason %q and message %q, want Evicted and %q", p.Name, p.Status.Reason, p.Status.Message, want)
		}
		if slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget
		}) {
			t.Errorf("%s is a DisruptionTarget, so a Job may retry it without end", p.Name)
		}
		awaitEventWith(t, kube, p, "Evicted", want)
		eventually(t, 30*time.Second, "the files of "+p.Name+" are deleted", func() error { return filesGone(p) })
	}
	if err := filesGone(modest); err == nil {
		t.Error("the pod within its limits has no files")
	}
	await(t, kube, modest, 5*time.Second, "still ready", ready)
}

// imageWithVolume gives a pod the usual image with VOLUME /data.
func imageWithVolume(t *testing.T, name string) option {
	runDocker(t, cluster, "create", "--name", name, container("", "").Image, "true")
	runDocker(t, cluster, "commit", "--change", "VOLUME /data", name, name+":1")
	runDocker(t, cluster, "rm", name)
	return func(p *corev1.Pod) { p.Spec.Containers[0].Image = name + ":1" }
}

// filesGone returns nil if the client has no directory for the pod's allocation.
func filesGone(p *corev1.Pod) error {
	dir := filepath.Join(filepath.Dir(cluster.ImageCache()), "alloc", translate.AllocID(&p.Status))
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		return errors.New(dir + " exists")
	}
	return nil
}

// A container cannot start more processes than the node's processLimit.
func TestProcessLimit(t *testing.T) {
	t.Parallel()
	const script = "for i in $(seq 100); do sleep 600 & echo started $i; done"
	p := create(t, kube, namespace(t, kube), pod("forks", script, func(p *corev1.Pod) {
		p.Spec.NodeName = secondNode
	}))
	p = await(t, kube, p, time.Minute, "ended", func(p *corev1.Pod) bool { return status(p, "c").State.Terminated != nil })
	got := logs(t, kube, p, &corev1.PodLogOptions{})
	if n := strings.Count(got, "started"); n != secondNodeProcesses-1 || !strings.Contains(got, "can't fork") {
		t.Errorf("the shell started %d processes, want %d and an error:\n%s", n, secondNodeProcesses-1, got)
	}
}

// Nomad reserves only the largest init container, also without memory oversubscription. Each keeps its own limit.
func TestInitMemoryWithoutOversubscription(t *testing.T) {
	t.Parallel()
	const show = "cat /sys/fs/cgroup/memory.max 2>/dev/null || cat /sys/fs/cgroup/memory/memory.limit_in_bytes"
	sizes := map[string]string{"small": "100Mi", "large": "300Mi"}
	p := create(t, kube, namespace(t, kube), pod("inits", "true", func(p *corev1.Pod) {
		p.Spec.NodeName = secondNode
		for name, size := range sizes {
			c := container(name, show)
			c.Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(size)}
			p.Spec.InitContainers = append(p.Spec.InitContainers, c)
		}
	}))
	p = await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
	must(t, err)
	if tasks := job.TaskGroups[0].Tasks; *tasks[0].Resources.MemoryMB+*tasks[1].Resources.MemoryMB != 310 {
		t.Errorf("want 300 MB and Nomad's minimum: %s", toJSON(t, tasks))
	}
	for name, size := range sizes {
		want := resource.MustParse(size)
		if got := logs(t, kube, p, &corev1.PodLogOptions{Container: name}); got != fmt.Sprintln(want.Value()) {
			t.Errorf("%s has the limit %q, want %s", name, got, size)
		}
	}
}
