//test:lane test-docker
package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/transport/websocket"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
)

// The log of a container that ends immediately is complete.
func TestLogsOfShortContainers(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const n = 12
	var pods []*corev1.Pod
	for i := range n {
		pods = append(pods, create(t, kube, ns, pod(fmt.Sprintf("brief-%d", i), "echo one; echo two >&2; echo three")))
	}
	for _, p := range pods {
		p = await(t, kube, p, 90*time.Second, "succeeded", phase(corev1.PodSucceeded))
		// Docker reads stdout and stderr in parallel, so their lines may be in another order.
		got := logs(t, kube, p, &corev1.PodLogOptions{})
		if len(got) != len("one\ntwo\nthree\n") {
			t.Errorf("pod %s: got log %q, want 3 lines", p.Name, got)
		}
	}
}

// followedLog collects a log that is followed.
type followedLog struct {
	mu   sync.Mutex
	buf  bytes.Buffer
	done chan struct{} // closed at the end of the log
	err  error         // set before done is closed
}

func follow(t *testing.T, k kubernetes.Interface, p *corev1.Pod, o *corev1.PodLogOptions) *followedLog {
	t.Helper()
	o.Follow = true
	r, err := k.CoreV1().Pods(p.Namespace).GetLogs(p.Name, o).Stream(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	f := &followedLog{done: make(chan struct{})}
	go func() {
		defer close(f.done)
		defer r.Close()
		_, f.err = io.Copy(f, r)
	}()
	return f
}

func (f *followedLog) Write(p []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.buf.Write(p)
}

func (f *followedLog) String() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.buf.String()
}

// awaitEnd waits until the log ends, and returns it.
func (f *followedLog) awaitEnd(t *testing.T, limit time.Duration) string {
	t.Helper()
	select {
	case <-f.done:
		if f.err != nil {
			t.Errorf("following the log failed: %v", f.err)
		}
	case <-time.After(patient(limit)):
		t.Errorf("the followed log has not ended within %s", limit)
	}
	return f.String()
}

// uptime returns the uptime of this machine, which is also that of the containers. Its precision is 10 ms.
func uptime(t *testing.T) time.Duration {
	t.Helper()
	data, err := os.ReadFile("/proc/uptime")
	if err != nil {
		t.Fatal(err)
	}
	return parseUptime(t, strings.Fields(string(data))[0])
}

func parseUptime(t *testing.T, s string) time.Duration {
	t.Helper()
	f, err := strconv.ParseFloat(s, 64)
	if err != nil {
		t.Fatal(err)
	}
	return time.Duration(f * float64(time.Second))
}

// TestLogs checks the options of log requests, the timestamps, and the order of the lines in stdout and stderr.
//
//test:lane e2e-quiet test-speed
func TestLogs(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `say() { read -r up rest < /proc/uptime; echo "$1 $up"; }
for i in 0 1 2 3 4 5 6 7 8 9; do say "out $i"; sleep 0.05; say "err $i" >&2; sleep 0.05; done
sleep 5
say late; sleep 1; say end`
	p := create(t, kube, ns, pod("talks", script))
	p = await(t, kube, p, 60*time.Second, "running", running("c"))
	live := follow(t, kube, p, &corev1.PodLogOptions{Timestamps: true})
	await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
	followed := live.awaitEnd(t, 10*time.Second)
	all := logs(t, kube, p, &corev1.PodLogOptions{Timestamps: true})
	if followed != all {
		t.Errorf("got followed log:\n%s\nwant the complete log:\n%s", followed, all)
	}

	boot := time.Now().Add(-uptime(t))
	var plain []string // without timestamps
	var stamps []time.Time
	var delay time.Duration
	// Docker reads stdout and stderr in parallel. On a busy machine, it may log a later line of one stream before an
	// earlier line of the other. Within a stream, the order is right.
	count := map[string]int{}    // lines by stream
	atStart := map[string]bool{} // the streams of the first lines
	for i, line := range strings.SplitAfter(strings.TrimSuffix(all, "\n"), "\n") {
		stamp, text, _ := strings.Cut(line, " ")
		at, err := time.Parse(time.RFC3339Nano, stamp)
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		fields := strings.Fields(text)
		written := boot.Add(parseUptime(t, fields[len(fields)-1]))
		if at.Sub(written) < -100*time.Millisecond {
			t.Errorf("%q: the timestamp is before the write at %s", line, written)
		}
		delay = max(delay, at.Sub(written))
		if i > 0 && at.Before(stamps[i-1]) {
			t.Errorf("%q comes after a line with timestamp %s", line, stamps[i-1])
		}
		switch {
		case i < 20:
			stream, n, _ := strings.Cut(text, " ")
			if n, _, _ = strings.Cut(n, " "); n != strconv.Itoa(count[stream]) {
				t.Errorf("line %d is %q, want line %d of its stream", i, text, count[stream])
			}
			if count[stream]++; i < 6 {
				atStart[stream] = true
			}
		case i == 20 && !strings.HasPrefix(text, "late "), i == 21 && !strings.HasPrefix(text, "end "):
			t.Errorf("got %q as line %d", text, i)
		}
		plain, stamps = append(plain, strings.TrimSuffix(text, "\n")+"\n"), append(stamps, at)
	}
	speed.AtMost(t, "the longest delay from a write to its timestamp", delay, time.Second)
	if len(plain) != 22 || count["out"] != 10 || count["err"] != 10 {
		t.Fatalf("got %d lines, by stream %v; want 22 with 10 of each stream", len(plain), count)
	}
	if len(atStart) != 2 {
		t.Errorf("the first lines are all from one stream:\n%s", all)
	}
	from := func(i int) string { return strings.Join(plain[i:], "") }
	n := func(n int64) *int64 { return &n }
	// The API server truncates sinceTime to seconds.
	late := metav1.NewTime(stamps[20].Truncate(time.Second))
	ago := int64(time.Since(stamps[20].Add(-2*time.Second))/time.Second) + 1
	for _, r := range []struct {
		what string
		o    corev1.PodLogOptions
		want string
	}{
		{"no options", corev1.PodLogOptions{}, from(0)},
		{"tailLines 0", corev1.PodLogOptions{TailLines: n(0)}, ""},
		{"tailLines 1", corev1.PodLogOptions{TailLines: n(1)}, from(21)},
		{"tailLines of both streams", corev1.PodLogOptions{TailLines: n(7)}, from(15)},
		{"tailLines above the number of lines", corev1.PodLogOptions{TailLines: n(100)}, from(0)},
		{"sinceTime", corev1.PodLogOptions{SinceTime: &late}, from(20)},
		{"sinceSeconds", corev1.PodLogOptions{SinceSeconds: &ago}, from(20)},
		{"limitBytes", corev1.PodLogOptions{LimitBytes: n(9)}, from(0)[:9]},
		{"limitBytes and tailLines", corev1.PodLogOptions{LimitBytes: n(3), TailLines: n(2)}, from(20)[:3]},
	} {
		if got := logs(t, kube, p, &r.o); got != r.want {
			t.Errorf("%s: got %q, want %q", r.what, got, r.want)
		}
	}
	if got := websocketLogs(t, p, &corev1.PodLogOptions{TailLines: n(3)}); got != from(19) {
		t.Errorf("over websocket: got %q, want %q", got, from(19))
	}
	out, err := tryKubectl(t, "", "logs", "-n", ns, p.Name, "--all-containers", "--since=1h", "--tail=2")
	if err != nil || out != from(20) {
		t.Errorf("kubectl logs: got %q, want %q (error: %v)", out, from(20), err)
	}
}

// websocketLogs reads a log over websocket, as a browser does.
func websocketLogs(t *testing.T, p *corev1.Pod, o *corev1.PodLogOptions) string {
	t.Helper()
	url := kube.CoreV1().RESTClient().Get().Resource("pods").Namespace(p.Namespace).Name(p.Name).SubResource("log").
		VersionedParams(o, scheme.ParameterCodec).URL()
	rt, connections, err := websocket.RoundTripperFor(restCfg)
	if err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url.String(), nil)
	if err != nil {
		t.Fatal(err)
	}
	conn, err := websocket.Negotiate(rt, connections, req, "binary.k8s.io")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var all []byte
	for {
		_, data, err := conn.ReadMessage()
		if err != nil {
			return string(all) // a websocket always ends with an error
		}
		all = append(all, data...)
	}
}

// countRuns writes the number of the run, from 1, to stdout and stderr. The first run exits immediately, the second
// after [letGo], and the third does not end.
const countRuns = `n=$(($(cat /data/n 2>/dev/null || echo 0)+1)); echo $n > /data/n
echo "run $n"; sleep 0.3; echo "of $n" >&2
case $n in 1) exit 1;; 2) ` + untilLetGo + `echo "last of 2" >&2; exit 1;; esac
sleep 3600`

// As with the kubelet, a log request returns the log of one run of a container, the current or the previous one. A
// followed log ends with its run.
//
//test:lane e2e-quiet
func TestLogsOfRuns(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	dir, mount := diary(t)
	p := create(t, kube, ns, pod("restarts", countRuns, restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{emptyDir("data")}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
		p.Spec.InitContainers = []corev1.Container{container("init", "echo prepared")}
	}, mount))
	run := func(n int32) func(*corev1.Pod) bool {
		return func(p *corev1.Pod) bool {
			st := status(p, "c")
			return st.RestartCount == n-1 && st.State.Running != nil
		}
	}
	previous := func(c string) (string, error) {
		data, err := kube.CoreV1().Pods(ns).
			GetLogs(p.Name, &corev1.PodLogOptions{Container: c, Previous: true}).DoRaw(t.Context())
		return string(data), err
	}
	p = await(t, kube, p, 90*time.Second, "in its second run", run(2))
	second := follow(t, kube, p, &corev1.PodLogOptions{Container: "c"})
	if got, err := previous("c"); err != nil || got != "run 1\nof 1\n" {
		t.Errorf("previous log in the second run: got %q (error: %v)", got, err)
	}
	letGo(t, dir)
	if got := second.awaitEnd(t, 30*time.Second); got != "run 2\nof 2\nlast of 2\n" {
		t.Errorf("followed log of the second run: got %q", got)
	}
	await(t, kube, p, 30*time.Second, "reporting the end of the second run", func(p *corev1.Pod) bool {
		return status(p, "c").State.Running == nil
	})
	for _, o := range []corev1.PodLogOptions{{Container: "c"}, {Container: "c", Previous: true}} {
		// Until the third run starts, both requests return the log of the second.
		if got := logs(t, kube, p, &o); got != "run 2\nof 2\nlast of 2\n" {
			t.Errorf("log between the second and the third run: got %q", got)
		}
	}
	p = await(t, kube, p, 90*time.Second, "in its third run", run(3))
	awaitLog(t, p, "run 3\nof 3\n")
	if got, err := previous("c"); err != nil || got != "run 2\nof 2\nlast of 2\n" {
		t.Errorf("previous log in the third run: got %q (error: %v)", got, err)
	}
	if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "init"}); got != "prepared\n" {
		t.Errorf("log of the init container: got %q", got)
	}
	out, err := tryKubectl(t, "", "logs", "-n", ns, p.Name, "-c", "init", "--previous")
	want := fmt.Sprintf("(BadRequest): previous terminated container %q in pod %q not found", "init", p.Name)
	if err == nil || !strings.Contains(out, want) {
		t.Errorf("previous log of the init container: got %q (error: %v), want %q", out, err, want)
	}
}

// numbers returns n lines with the numbers from 0.
func numbers(n int) string {
	var out strings.Builder
	for i := range n {
		fmt.Fprintln(&out, i)
	}
	return out.String()
}

// The log files are where a kubelet has them, and are deleted with their pod.
func TestLogFiles(t *testing.T) {
	t.Parallel()
	p := create(t, kube, namespace(t, kube), pod("files", "echo hello"))
	p = await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
	file := filepath.Join("/var/log/pods", p.Namespace+"_"+p.Name+"_"+string(p.UID), "c", "0.log")
	eventually(t, 20*time.Second, "the file has the line", func() error {
		if data, err := os.ReadFile(file); err != nil || !strings.HasSuffix(string(data), "Z stdout F hello\n") {
			return fmt.Errorf("%s: got %q (error: %v)", file, data, err)
		}
		return nil
	})
	remove(t, kube, p, nil)
	eventually(t, 20*time.Second, "the log is deleted", func() error {
		if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%s still exists (error: %v)", file, err)
		}
		return nil
	})
}

// testLogOverRestart checks that a followed log ends when the Nomad client stops, as with a kubelet. Afterwards the log
// is complete.
func (h *testCluster) testLogOverRestart(t *testing.T, ns string) {
	p := create(t, h.kube, ns, pod("counts", `i=0; while [ $i -lt 60 ]; do echo $i; i=$((i+1)); sleep 0.5; done`))
	p = await(t, h.kube, p, 60*time.Second, "running", running("c"))
	f := follow(t, h.kube, p, &corev1.PodLogOptions{})
	eventually(t, 20*time.Second, "the followed log has some lines", func() error {
		if !strings.Contains(f.String(), "3\n") {
			return errors.New(f.String())
		}
		return nil
	})
	// Stop it gracefully: after a kill, Nomad might not find a container that it started just before.
	if err := h.Stop(t.Context(), devcluster.Nomad); err != nil {
		t.Fatal(err)
	}
	<-f.done
	h.start(t, devcluster.Nomad)
	f = follow(t, h.kube, p, &corev1.PodLogOptions{})
	if got := f.awaitEnd(t, 90*time.Second); got != numbers(60) {
		t.Errorf("got log %q, want 60 numbers", got)
	}
}
