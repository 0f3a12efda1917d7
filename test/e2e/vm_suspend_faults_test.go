package e2e

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// testSuspendFaults kills qemu, the agent and the Nomad client during a save and during a resume. The next pod always
// has what the guest has synced. E2E_SUSPEND_ROUNDS repeats the six faults, with random delays.
func (h *testCluster) testSuspendFaults(t *testing.T, ns string) {
	if _, err := h.kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), newClaim("root", "64Mi"),
		metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	pods, note, lastBoot := 0, "", ""
	next := func() *corev1.Pod {
		pods++
		return create(t, h.kube, ns, vmPod(fmt.Sprint("vm-", pods), suspending, func(p *corev1.Pod) {
			p.Spec.RestartPolicy, p.Spec.TerminationGracePeriodSeconds = corev1.RestartPolicyAlways, new(int64(20))
		}))
	}
	// check returns the pod when its guest runs, and has written a new note.
	check := func(p *corev1.Pod, after string) *corev1.Pod {
		t.Helper()
		var out string
		run := func(script string) {
			eventually(t, 2*time.Minute, "the guest runs after "+after, func() (err error) {
				if out, err = h.execInVM(t, p, "sh", "-c", script); err != nil {
					console, _ := h.kube.CoreV1().Pods(ns).GetLogs(p.Name, &corev1.PodLogOptions{TailLines: new(int64(10))}).
						DoRaw(t.Context()) // the pod may have no log
					err = fmt.Errorf("%w: %s\nconsole: %q", err, out, console)
				}
				return err
			})
		}
		run(readBoot + "; " + readNote)
		boot, got, _ := strings.Cut(out, "\n")
		if note != "" && got != note+"\n" {
			t.Fatalf("after %s: got note %.40q, want %q", after, got, note)
		}
		t.Logf("after %s: resumed: %t", after, boot == lastBoot)
		note, lastBoot = fmt.Sprint("note-", rand.Int()), boot
		run(fmt.Sprintf(writeNote, note))
		return await(t, h.kube, p, time.Minute, "ready", ready)
	}
	p := check(next(), "the first start")
	volumes, _ := filepath.Glob(filepath.Join(h.Dir(), "*", "nomad-kubelet-volumes", "pvc-*")) // the pattern is valid
	if len(volumes) != 1 {
		t.Fatalf("got volumes %q, want one", volumes)
	}
	rounds, err := strconv.Atoi(cmp.Or(os.Getenv("E2E_SUSPEND_ROUNDS"), "1"))
	if err != nil {
		t.Fatal(err)
	}
	// strike kills a process while the agent is saving or resuming.
	strike := func(victim string, round int) {
		t.Helper()
		busy := filepath.Join(volumes[0], "suspended.unfinished")
		for end := time.Now().Add(patient(time.Minute)); !fileExists(busy); time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("the agent neither saves nor resumes")
			}
		}
		if round > 0 {
			pause(t, rand.N(400*time.Millisecond))
		}
		if victim != devcluster.NomadClient {
			h.killProgram(victim)
			return
		}
		h.kill(t, victim)
		h.start(t, victim)
	}
	for round := range rounds {
		for _, victim := range []string{"qemu-system-x86_64", "nomad-kubelet-agent", devcluster.NomadClient} {
			remove(t, h.kube, p, nil)
			strike(victim, round)
			awaitGone(t, h.kube, p, 2*time.Minute)
			p = check(next(), "a kill of "+victim+" in a save")

			remove(t, h.kube, p, nil)
			awaitGone(t, h.kube, p, 2*time.Minute)
			p = next()
			strike(victim, round)
			if victim == devcluster.NomadClient { // Nomad has not saved the new network yet, so the pod may fail
				remove(t, h.kube, p, nil)
				awaitGone(t, h.kube, p, 2*time.Minute)
				p = next()
			}
			p = check(p, "a kill of "+victim+" in a resume")
			awaitMemoryDeleted(t, volumes[0])
		}
	}
	h.suspendLate(t, p)
}

// awaitMemoryDeleted waits until the root volume in dir no longer has the saved memory of its VM.
func awaitMemoryDeleted(t *testing.T, dir string) {
	t.Helper()
	eventually(t, 30*time.Second, "the saved memory is deleted", func() error {
		var memory syscall.Stat_t
		if err := syscall.Stat(filepath.Join(dir, "memory.qcow2"), &memory); err != nil || memory.Blocks*512 <= 4<<20 {
			return err
		}
		return fmt.Errorf("it still takes %d blocks", memory.Blocks)
	})
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// killProgram kills the processes of a program that run in the allocations of this cluster.
func (h *testCluster) killProgram(name string) {
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, proc := range processes {
		program, _ := os.Readlink(proc + "/exe") // fails if the process has ended
		dir, _ := os.Readlink(proc + "/cwd")
		if pid, err := strconv.Atoi(filepath.Base(proc)); err == nil && filepath.Base(program) == name &&
			strings.HasPrefix(dir, h.Dir()+"/") {
			_ = syscall.Kill(pid, syscall.SIGKILL) // it may have ended
		}
	}
}
