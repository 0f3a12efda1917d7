package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// A vmSite is a namespace of the shared cluster, in which a test runs the command `vm`. Without guests, its VMs wait
// for an upload.
type vmSite struct {
	t        *testing.T
	ns, home string
	guests   bool
}

func newVMSite(t *testing.T, guests bool) vmSite {
	s := vmSite{t, namespace(t, kube), t.TempDir(), guests}
	t.Cleanup(func() { // before the namespace's pods go, which they would replace
		_ = kube.AppsV1().StatefulSets(s.ns).DeleteCollection(context.Background(), metav1.DeleteOptions{}, metav1.ListOptions{})
	})
	return s
}

func (s vmSite) command(args ...string) *exec.Cmd {
	s.t.Log("vm", strings.Join(args, " "))
	cmd := exec.CommandContext(s.t.Context(), filepath.Join(binDir(), "nomad-kubelet"),
		append([]string{"vm", "-n", s.ns}, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.home, "KUBECONFIG=" + cluster.KubeconfigFile()}
	return cmd
}

func (s vmSite) vm(args ...string) (string, error) {
	out, err := s.command(args...).CombinedOutput()
	return string(out), err
}

// must returns the standard output.
func (s vmSite) must(args ...string) string {
	s.t.Helper()
	out, err := s.command(args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		s.t.Fatalf("vm %s: %v: %s", strings.Join(args, " "), err, exit.Stderr)
	}
	must(s.t, err)
	return string(out)
}

func (s vmSite) atOnce(commands ...[]string) (outputs []string, errs []error) {
	outputs, errs = make([]string, len(commands)), make([]error, len(commands))
	var all sync.WaitGroup
	for i, args := range commands {
		all.Go(func() { outputs[i], errs[i] = s.vm(args...) })
	}
	all.Wait()
	return outputs, errs
}

func (s vmSite) kubectl(stdin string, args ...string) string {
	s.t.Helper()
	return testbed.MustKubectl(s.t, cluster, stdin, append([]string{"-n", s.ns}, args...)...)
}

func rootOf(vm string) string { return "root-" + vm + "-0" }

// claim returns an empty one if it does not exist.
func (s vmSite) claim(name string) *corev1.PersistentVolumeClaim {
	claim, _ := kube.CoreV1().PersistentVolumeClaims(s.ns).Get(s.t.Context(), name, metav1.GetOptions{})
	return claim
}

func (s vmSite) hasVolume(claim string) bool { return s.claim(claim).Status.Phase == corev1.ClaimBound }

func (s vmSite) volume(claim string) string {
	return podfiles.Persistent(filepath.Join(filepath.Dir(cluster.ImageCache()), "alloc"), s.claim(claim).Spec.VolumeName)
}

// read returns the word in a claim. It is a file beside the disk, so it needs no guest.
func (s vmSite) read(claim string) string {
	data, _ := os.ReadFile(filepath.Join(s.volume(claim), "word")) // the comparison fails
	return string(data)
}

func (s vmSite) write(claim, word string) {
	s.t.Helper()
	must(s.t, os.WriteFile(filepath.Join(s.volume(claim), "word"), []byte(word), 0o600))
}

var smallVMFlags = []string{"--memory=192Mi", "--disk=1Gi", "--ssh-key=none"}

// createVM returns a VM that runs, or without guests one that is stopped.
func (s vmSite) createVM(name string) {
	s.t.Helper()
	if s.guests {
		manifest := s.must(append([]string{"create", name, "--image", devcluster.VMImagePath, "--cpus=300m", "--dry-run", "-o=yaml"},
			smallVMFlags...)...)
		s.kubectl(strings.Replace(manifest, "annotations:\n", "annotations:\n        nomad-kubelet.io/vm-ready: agent\n", 1),
			"create", "-f", "-")
		s.must("start", name)
		return
	}
	s.kubectl(s.must(append([]string{"create", name, "--disk-file", s.blankDisk(), "--cpus=10m", "--dry-run", "-o=yaml"},
		smallVMFlags...)...), "create", "-f", "-")
	s.awaitVolume(name)
	s.must("stop", name)
}

func (s vmSite) blankDisk() string {
	disk := filepath.Join(s.home, "disk.raw")
	must(s.t, os.WriteFile(disk, make([]byte, 1<<20), 0o600))
	return disk
}

func (s vmSite) awaitVolume(vm string) {
	s.t.Helper()
	testbed.Await(s.t, time.Minute, "VM "+vm+" has a volume", func() bool { return s.hasVolume(rootOf(vm)) })
}

// runUntil ends a command that would wait, as soon as a condition holds.
func (s vmSite) runUntil(signal syscall.Signal, holds func() bool, args ...string) {
	s.t.Helper()
	var out bytes.Buffer
	cmd, ended := s.command(args...), make(chan error, 1)
	cmd.Stdout, cmd.Stderr = &out, &out
	must(s.t, cmd.Start())
	go func() { ended <- cmd.Wait() }()
	for limit := time.Now().Add(patient(time.Minute)); len(ended) == 0 && !holds() && time.Now().Before(limit); {
		time.Sleep(2 * time.Millisecond)
	}
	_ = cmd.Process.Signal(signal) // it may have ended
	s.t.Logf("after %s: %v: %s", signal, <-ended, &out)
}

func (s vmSite) cloneWithoutRoom(from, to string) {
	s.runUntil(syscall.SIGINT, func() bool {
		_, err := kube.AppsV1().StatefulSets(s.ns).Get(s.t.Context(), to, metav1.GetOptions{})
		return err == nil
	}, "clone", from, to)
}

// shrink lets a VM from [vmSite.cloneWithoutRoom] fit, and returns when a condition holds.
func (s vmSite) shrink(vm string, holds func() bool) {
	s.runUntil(syscall.SIGINT, holds, "resize", vm, "--memory=192Mi")
}

// makeRoom gives a clone its copy. It then is as after [vmSite.createVM].
func (s vmSite) makeRoom(vm string) {
	s.t.Helper()
	s.shrink(vm, func() bool { return s.hasVolume(rootOf(vm)) })
	s.awaitVolume(vm)
	s.must(map[bool]string{true: "start", false: "stop"}[s.guests], vm)
}

// wantNoCopy is [vmSite.makeRoom] for a clone whose source is deleted.
func (s vmSite) wantNoCopy(vm string) {
	s.t.Helper()
	refused := func() bool {
		text := s.eventsOf(rootOf(vm), "ProvisioningFailed")
		return strings.Contains(text, "which is deleted") || strings.Contains(text, "not found")
	}
	if s.shrink(vm, func() bool { return s.hasVolume(rootOf(vm)) || refused() }); !refused() {
		s.t.Fatalf("the clone %s of a deleted VM has got the data %q", vm, s.read(rootOf(vm)))
	}
}

// eventsOf returns the messages of a claim's events, one line for each time.
func (s vmSite) eventsOf(claim, reason string) (text string) {
	list, err := kube.CoreV1().Events(s.ns).List(s.t.Context(), metav1.ListOptions{
		FieldSelector: fmt.Sprintf("involvedObject.uid=%s,reason=%s", s.claim(claim).UID, reason),
	})
	must(s.t, err)
	for _, e := range list.Items {
		text += strings.Repeat(e.Message+"\n", int(max(e.Count, 1)))
	}
	return text
}

func (s vmSite) deleteWithKubectl(vm string) {
	s.kubectl("", "delete", "statefulset", vm)
	s.kubectl("", "delete", "pod", vm+"-0", "--grace-period=1", "--ignore-not-found")
	s.kubectl("", "delete", "pvc", rootOf(vm))
}

// occupy puts a container in the way of a copy.
func (s vmSite) occupy(claim string) (leave func()) {
	p := create(s.t, kube, s.ns, pod("beside", "trap exit TERM; sleep 1d & wait", func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}}}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	}))
	await(s.t, kube, p, time.Minute, "ready", ready)
	return func() { remove(s.t, kube, p, nil); awaitGone(s.t, kube, p, time.Minute) }
}

type seenOrder struct{ ID, State string }

func (s vmSite) orderOf(vm string) (o seenOrder) {
	_ = json.Unmarshal([]byte(s.claim(rootOf(vm)).Annotations["nomad-kubelet.io/vm-order"]), &o) // it may have none
	return o
}

// interrupt sends a signal to a command when its order has reached a state. result waits for the final state, which is
// empty if the command has placed no order.
func (s vmSite) interrupt(vm string, signal syscall.Signal, state string, args ...string) (result func() string) {
	const states = "placed accepted started prepared confirmed done failed"
	before := s.orderOf(vm)
	s.runUntil(signal, func() bool {
		now := s.orderOf(vm)
		return now.ID != before.ID && strings.Index(states, now.State) >= strings.Index(states, state)
	}, args...)
	return func() string {
		var now seenOrder
		testbed.Await(s.t, time.Minute, "the order has a result", func() bool {
			now = s.orderOf(vm)
			return now.ID == before.ID || now.State == "done" || now.State == "failed"
		})
		return map[bool]string{true: now.State}[now.ID != before.ID]
	}
}

// awaitRest reports whether a VM runs, once it no longer changes its state.
func (s vmSite) awaitRest(vm string) (runs bool) {
	testbed.Await(s.t, time.Minute, "VM "+vm+" runs or is suspended", func() bool {
		state := s.must("list", vm)
		runs = strings.Contains(state, "Running")
		return runs || strings.Contains(state, "Suspended")
	})
	return runs
}
