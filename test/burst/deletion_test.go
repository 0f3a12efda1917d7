package burst

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
)

// deletedPod ignores SIGTERM, and writes to a file of the machine what happens to it.
const deletedPod = `spec:
  nodeName: %s
  terminationGracePeriodSeconds: 604800
  volumes: [{name: d, hostPath: {path: %s}}]
  containers:
  - name: c
    image: busybox:1.36
    volumeMounts: [{name: d, mountPath: /d}]
    lifecycle: {preStop: {exec: {command: [sh, -c, "echo hook >>/d/%[3]s"]}}}
    command:
    - sh
    - -c
    - |
      trap 'echo term >>/d/%[3]s; term=1' TERM; echo start >/d/%[3]s
      while :; do [ -z $term ] || cut -d' ' -f1 /proc/uptime >>/d/%[3]s; sleep 0.1 & wait; done
`

// TestParityOfDeletions deletes the same pods on the kubelet and on Nomad. It compares what they get, and for how long
// they run after their signal.
//
//test:lane test-burst-short test-speed
func TestParityOfDeletions(t *testing.T) {
	s, dir := newScene(t), t.TempDir()
	s.configure(func(n *config.VirtualNode) { n.HostAccess.HostPaths = []string{dir} })
	read := func(name string) (words []string, seconds float64) {
		data, _ := os.ReadFile(filepath.Join(dir, name)) // the container may not have started
		var times []float64
		for word := range strings.FieldsSeq(string(data)) {
			if at, err := strconv.ParseFloat(word, 64); err != nil {
				words = append(words, word)
			} else {
				times = append(times, at)
				seconds = at - times[0]
			}
		}
		return slices.Compact(words), seconds
	}
	deletions := map[string]string{"forced": "--force", "short": "--grace-period=4"}
	for how := range deletions {
		for _, node := range []string{home, virtual} {
			s.apply("v1", "Pod", how+"-"+node, fmt.Sprintf(deletedPod, node, dir, how+"-"+node))
		}
	}
	s.kubectl("wait", "pods", "--all", "--for=condition=Ready", "--timeout=2m")
	for how, flag := range deletions {
		for _, node := range []string{home, virtual} {
			s.await(how+" runs on "+node, func() bool { words, _ := read(how + "-" + node); return len(words) > 0 })
			s.kubectl("delete", "pod", how+"-"+node, flag, "--wait=false")
		}
	}
	s.await("the pods are gone", func() bool { return len(s.pods("")) == 0 })
	for how := range deletions {
		want, wantSeconds := read(how + "-" + home)
		got, seconds := read(how + "-" + virtual)
		t.Logf("%s: kubelet %s and %.1f s, Nomad %s and %.1f s", how, want, wantSeconds, got, seconds)
		// A forced deletion leaves its hook one second, which a busy machine can miss on either side.
		hurried := func(word string) bool { return how == "forced" && word == "hook" }
		if !slices.Equal(slices.DeleteFunc(got, hurried), slices.DeleteFunc(want, hurried)) || seconds < wantSeconds/2 {
			t.Errorf("the deletion %q differs from that on the kubelet", how)
		}
		speed.AtMost(t, how+": the container outlasts the kubelet's",
			time.Duration((seconds-wantSeconds)*float64(time.Second)), 2*time.Second)
	}
}
