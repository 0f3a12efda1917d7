//test:lane test-docker
package e2e

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// copiedLog returns the text of the file that log agents read, or "" if it is missing.
func copiedLog(p *corev1.Pod, container string) (text string) {
	files, _ := filepath.Glob(fmt.Sprintf("/var/log/pods/%s_*_%s/%s/0.log", p.Namespace, p.UID, container))
	if len(files) != 1 {
		return ""
	}
	data, _ := os.ReadFile(files[0])
	for line := range strings.Lines(string(data)) {
		if fields := strings.SplitN(line, " ", 4); len(fields) == 4 && fields[2] == "P" {
			text += strings.TrimSuffix(fields[3], "\n")
		} else if len(fields) == 4 {
			text += fields[3]
		}
	}
	return text
}

// A log has the bytes that were written, for kubectl and for log agents. The names are the longest ones.
func TestLogKeepsBytes(t *testing.T) {
	t.Parallel()
	ns := namespaceFrom(t, kube, strings.Repeat("n", 58))
	var every []byte
	for b := range 256 {
		every = append(every, byte(b))
	}
	// Docker splits the long line within a character. The last line has no end.
	want := bytes.Join([][]byte{every, bytes.Repeat([]byte("€"), 12000), []byte("\x00\x00M\xfcller")}, []byte("\n"))
	dir, mount := diary(t)
	must(t, os.WriteFile(filepath.Join(dir, "bytes"), want, 0o644))
	name := strings.Repeat("c", 63)
	p := pod(strings.Repeat(strings.Repeat("p", 62)+".", 4)+"p", "cat /diary/bytes", mount)
	p.Spec.Containers[0].Name = name
	p = await(t, kube, create(t, kube, ns, p), time.Minute, "succeeded", phase(corev1.PodSucceeded))
	if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != string(want) {
		t.Errorf("got %d bytes, want %d: %.400q", len(got), len(want), got)
	}
	eventually(t, 20*time.Second, "log agents have the same bytes", func() error {
		if got := copiedLog(p, name); got != string(want) {
			return fmt.Errorf("got %d bytes, want %d: %.400q", len(got), len(want), got)
		}
		return nil
	})
}

// The logs of a pod outlast its allocations, its jobs and the leader. They go with the pod, also while the leader is down.
// The test is not parallel, because it restarts the leader.
//
//test:lane e2e-quiet
func TestLogsLiveAsLongAsTheirPod(t *testing.T) {
	ns := namespace(t, kube)
	dir, mount := diary(t)
	const twice = "[ -e /diary/ran ] || { touch /diary/ran; echo first; exit 1; }; echo second; " + untilLetGo
	p := create(t, kube, ns, pod("p", twice, restart(corev1.RestartPolicyOnFailure), mount, func(p *corev1.Pod) {
		p.Spec.InitContainers = []corev1.Container{container("init", "echo prepared")}
	}))
	collected, purged := create(t, kube, ns, pod("collected", "echo c")), create(t, kube, ns, pod("purged", "echo p"))
	await(t, kube, p, 90*time.Second, "in its second run", func(p *corev1.Pod) bool {
		return status(p, "c").RestartCount == 1 && running("c")(p)
	})
	debug(t, kube, p, "debugger", "", "echo found", nil)
	await(t, kube, p, time.Minute, "debugged", func(p *corev1.Pod) bool {
		return ephemeralState(p, "debugger").Terminated != nil
	})
	letGo(t, dir)

	for _, p := range []*corev1.Pod{p, collected, purged} {
		p = await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
		ids := []string{translate.AllocID(&p.Status)}
		for _, s := range p.Status.EphemeralContainerStatuses {
			ids = append(ids, translate.ContainerAlloc(s.ContainerID))
		}
		for _, id := range ids {
			a, _, err := nomad.Allocations().Info(id, nil)
			must(t, err)
			if p.Name != purged.Name { // its allocation stays on the client
				collectAllocation(t, id)
			}
			_, _, err = nomad.Jobs().Deregister(a.JobID, true, nil)
			must(t, err)
		}
	}
	check := func() {
		t.Helper()
		for want, o := range map[string]corev1.PodLogOptions{
			"prepared\n": {Container: "init"}, "first\n": {Container: "c", Previous: true},
			"second\n": {Container: "c", Follow: true}, "found\n": {Container: "debugger"},
		} {
			eventually(t, time.Minute, "the log has "+want, func() error {
				got, err := kube.CoreV1().Pods(ns).GetLogs(p.Name, &o).DoRaw(t.Context())
				if err != nil || string(got) != want {
					return fmt.Errorf("got %q (error: %v)", got, err)
				}
				return nil
			})
		}
	}
	check()
	remove(t, kube, purged, nil)
	awaitNoLogs(t, purged)

	must(t, cluster.Stop(t.Context(), devcluster.NomadKubelet))
	err := kube.CoreV1().Pods(ns).Delete(t.Context(), collected.Name, metav1.DeleteOptions{GracePeriodSeconds: new(int64(0))})
	must(t, cluster.Start(t.Context(), devcluster.NomadKubelet))
	must(t, err)
	awaitNoLogs(t, collected)
	check()
	remove(t, kube, p, nil)
	awaitNoLogs(t, p)
}

// collectAllocation lets the client delete an allocation, and waits for that.
func collectAllocation(t *testing.T, id string) {
	t.Helper()
	eventually(t, time.Minute, "the client has deleted allocation "+id, func() error {
		_, err := nomad.Raw().Query("/v1/client/allocation/"+id+"/gc", &struct{}{}, nil) // it also fails afterwards
		owners, _ := filepath.Glob("/var/log/pods/*/*/.allocation")
		for _, owner := range owners {
			if dir, _ := filepath.EvalSymlinks(owner); filepath.Base(dir) == id {
				return fmt.Errorf("%s exists (error: %v)", dir, err)
			}
		}
		return nil
	})
}

func awaitNoLogs(t *testing.T, p *corev1.Pod) {
	t.Helper()
	eventually(t, time.Minute, "the logs of "+p.Name+" are deleted", func() error {
		if left, _ := filepath.Glob("/var/log/pods/*_" + string(p.UID)); len(left) > 0 {
			return fmt.Errorf("%s exists", left)
		}
		return nil
	})
}
