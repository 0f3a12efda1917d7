package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestVMOrders has a VM with a blank disk. Its firmware takes almost no CPU time, and ignores the power button.
func TestVMOrders(t *testing.T) {
	t.Parallel()
	s := newVMSite(t, false)
	create := append([]string{"create", "web", "--disk-file", s.blankDisk(), "--cpus=200m", "--wait=false"}, smallVMFlags...)
	podIn := func(want corev1.PodPhase) (p *corev1.Pod) {
		t.Helper()
		testbed.Await(t, 2*time.Minute, "the pod is "+string(want), func() bool {
			p, _ = kube.CoreV1().Pods(s.ns).Get(t.Context(), "web-0", metav1.GetOptions{})
			return p.Status.Phase == want && p.Spec.NodeName != ""
		})
		return p
	}
	wantDone := func(kind vmorder.Kind, since time.Time) {
		t.Helper()
		o := vmorder.Of(s.claim(rootOf("web")))
		if o.Kind != kind || o.State != vmorder.Done || o.Moment.Before(since) || o.Moment.After(time.Now()) {
			t.Fatalf("the order is %s, and %s at %s: want a %s that is done during the command", o, o.State, o.Moment, kind)
		}
	}

	// The command stands still before it has confirmed its upload.
	s.kubectl(s.must(append(create, "--dry-run", "-o=yaml")...), "create", "-f", "-")
	awaitEvent(t, kube, podIn(corev1.PodPending), "AwaitingUpload")
	first := s.command(create...)
	must(t, first.Start())
	defer func() { _, _ = first.Process.Kill(), first.Wait() }()
	for vmorder.Of(s.claim(rootOf("web"))).ID == "" && t.Context().Err() == nil {
		time.Sleep(time.Millisecond)
	}
	must(t, first.Process.Signal(syscall.SIGSTOP))
	testbed.Await(t, time.Minute, "the order has a result", func() bool { return !vmorder.Of(s.claim(rootOf("web"))).Open() })
	if o := vmorder.Of(s.claim(rootOf("web"))); o.State == vmorder.Failed { // unless the signal was late
		must(t, first.Process.Kill())
		if _, err := os.Stat(filepath.Join(s.volume(rootOf("web")), "root.qcow2")); err == nil {
			t.Fatal("the VM has the disk of an upload that has failed: ", o.Message)
		}
		begin := time.Now()
		outputs, errs := s.atOnce(create, create)
		if (errs[0] == nil) == (errs[1] == nil) {
			t.Fatalf("want one of two uploads to succeed:\n%s", strings.Join(outputs, "\n"))
		}
		wantDone(vmorder.Upload, begin)
	}

	p := podIn(corev1.PodRunning)
	if out := s.must("stop", "web", "--force"); !strings.Contains(out, "was killed") || !strings.Contains(out, "is stopped") {
		t.Errorf("got %q, want the kill and the state", out)
	}
	awaitEvent(t, kube, p, "GuestKilled")

	s.kubectl("", "scale", "statefulset", "web", "--replicas=1")
	p = podIn(corev1.PodRunning)
	if state := s.interrupt("web", syscall.SIGINT, "accepted", "suspend", "web")(); state == "failed" {
		if now := podIn(corev1.PodRunning); now.UID != p.UID || now.DeletionTimestamp != nil {
			t.Fatal("the suspend has failed, and the pod has ended")
		}
		begin := time.Now()
		eventually(t, time.Minute, "the next suspend succeeds", func() error { _, err := s.vm("suspend", "web"); return err })
		wantDone(vmorder.Suspend, begin)
	}
	if s.awaitRest("web") {
		t.Error("the VM runs")
	} else if _, err := os.Stat(filepath.Join(s.volume(rootOf("web")), "suspended.json")); err != nil {
		t.Error(err)
	}
}
