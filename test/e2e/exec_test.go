package e2e

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// parallelSessions is the number of exec sessions that are open at the same time.
const parallelSessions = 50

// Each of many parallel exec sessions has its own stdin, stdout, stderr and exit code.
func TestParallelExec(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	ctx, cancel := context.WithTimeout(t.Context(), patient(120*time.Second))
	defer cancel()
	// No session ends before all have started.
	begun, all := make(chan struct{}, parallelSessions), make(chan struct{})
	go func() {
		defer close(all)
		for range parallelSessions {
			select {
			case <-begun:
			case <-ctx.Done():
			}
		}
	}()
	const script = `echo begun; read -r line; echo "out $line"; echo "err $line" >&2; exit "$0"`
	runSession := func(i int) error {
		url := kube.CoreV1().RESTClient().Post().Resource("pods").Namespace(ns).Name(p.Name).SubResource("exec").
			VersionedParams(&corev1.PodExecOptions{
				Container: "c", Command: []string{"sh", "-c", script, strconv.Itoa(i)},
				Stdin: true, Stdout: true, Stderr: true,
			}, scheme.ParameterCodec).URL()
		ex, err := remotecommand.NewWebSocketExecutor(restCfg, "GET", url.String())
		if err != nil {
			return err
		}
		in, typed := io.Pipe()
		go func() {
			<-all
			_, _ = fmt.Fprintf(typed, "line %d\n", i)
			_ = typed.Close()
		}()
		var errOut bytes.Buffer
		out := &outputWatcher{want: "begun\n", then: func() { begun <- struct{}{} }}
		err = ex.StreamWithContext(ctx, remotecommand.StreamOptions{Stdin: in, Stdout: out, Stderr: &errOut})
		code := 0
		var exit interface{ ExitStatus() int }
		if errors.As(err, &exit) {
			code, err = exit.ExitStatus(), nil
		}
		if got := out.buf.String(); err != nil || code != i || got != fmt.Sprintf("begun\nout line %d\n", i) ||
			errOut.String() != fmt.Sprintf("err line %d\n", i) {
			return fmt.Errorf("session %d: got exit code %d, stdout %q, stderr %q, error %v",
				i, code, got, errOut.String(), err)
		}
		return nil
	}
	errs := make(chan error, parallelSessions)
	begin := time.Now()
	for i := range parallelSessions {
		go func() { errs <- runSession(i) }()
	}
	for range parallelSessions {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	t.Logf("%d parallel sessions took %s", parallelSessions, time.Since(begin).Round(time.Millisecond))
}

// The error of a command that cannot start goes to the error stream of the protocol, as with containerd. The same text
// from a command is ordinary output. For a probe, a command that cannot start is an error, too.
//
//test:lane default test-docker
func TestExecCannotStart(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", idle))
	probed := create(t, kube, ns, pod("probed", idle, func(p *corev1.Pod) {
		p.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
			ProbeHandler:   corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"nosuch"}}},
			TimeoutSeconds: 30,
		}
	}))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	const reason = "executable file not found"

	cmd := exec.CommandContext(t.Context(), filepath.Join(binDir(), "kubectl"),
		"--kubeconfig", cluster.KubeconfigFile(), "-n", ns, "exec", "-i", "p", "--", "nosuch")
	var stderr bytes.Buffer
	cmd.Stdin, cmd.Stderr = bytes.NewReader(make([]byte, 1000)), &stderr
	stdout, err := cmd.Output()
	if exitCode(err) != 1 || len(stdout) > 0 || !strings.Contains(stderr.String(), reason) ||
		!strings.HasPrefix(stderr.String(), "error: Internal error occurred: ") {
		t.Errorf("kubectl exec: got exit code %d, stdout %q, stderr %q", exitCode(err), stdout, &stderr)
	}

	const text = `OCI runtime exec failed: exec failed: exec: "nosuch": ` + reason + ` in $PATH: unknown`
	for _, tty := range []bool{false, true} {
		for command, starts := range map[string]bool{"nosuch": false, "sh": true} {
			for name, ex := range executors(t, p, &corev1.PodExecOptions{
				Container: "c", Command: []string{command, "-c", `echo "$0"; exit 126`, text},
				Stdout: true, Stderr: !tty, TTY: tty,
			}) {
				var out bytes.Buffer
				streams := remotecommand.StreamOptions{Stdout: &out, Tty: tty}
				if !tty {
					streams.Stderr = io.Discard
				}
				err := ex.StreamWithContext(t.Context(), streams)
				var exit interface{ ExitStatus() int }
				ok := !errors.As(err, &exit) && out.Len() == 0 && strings.Contains(fmt.Sprint(err), reason)
				if starts {
					ok = exit != nil && exit.ExitStatus() == 126 && strings.TrimSpace(out.String()) == text
				}
				if !ok {
					t.Errorf("%s over %s, terminal %v: got output %q, error %v", command, name, tty, &out, err)
				}
			}
		}
	}

	if got := awaitEvent(t, kube, probed, "Unhealthy"); !strings.HasPrefix(got, "Readiness probe errored") ||
		!strings.Contains(got, reason) {
		t.Errorf("the probe: got event %q", got)
	}
}

// copySizeMiB returns how many MiB TestExecBulk copies into a pod and back.
func copySizeMiB() int64 {
	if n, err := strconv.ParseInt(os.Getenv("E2E_EXEC_MIB"), 10, 64); err == nil {
		return n
	}
	return 48
}

// maxMemoryGrowth is how much the memory of nomad-kubelet may grow during the copy, in bytes. It is less than the size
// of the copy.
const maxMemoryGrowth = 32 << 20

// Exec transfers all data, and nomad-kubelet does not keep it in memory. Not parallel: other tests change the memory,
// too.
//
//test:lane e2e-quiet
func TestExecBulk(t *testing.T) {
	ns := namespace(t, kube)
	await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	from := filepath.Join(t.TempDir(), "data")
	f, err := os.Create(from)
	if err != nil {
		t.Fatal(err)
	}
	sum, size := sha256.New(), copySizeMiB()<<20
	if _, err := io.CopyN(io.MultiWriter(f, sum), rand.Reader, size); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	want := hex.EncodeToString(sum.Sum(nil))
	memory := watchMemory(t, devcluster.NomadKubelet)

	begin := time.Now()
	kubectl(t, "cp", from, ns+"/p:/tmp/data")
	in := time.Since(begin)
	if got := kubectl(t, "-n", ns, "exec", "p", "--", "sha256sum", "/tmp/data"); strings.Fields(got)[0] != want {
		t.Errorf("the copy in the pod: got SHA-256 %q, want %s", got, want)
	}
	begin = time.Now()
	back := from + ".back"
	kubectl(t, "cp", ns+"/p:/tmp/data", back)
	out := time.Since(begin)
	got, err := sha256Of(back)
	if err != nil || got != want {
		t.Errorf("the copy back: got SHA-256 %s, want %s (error: %v)", got, want, err)
	}
	first, highest := memory()
	rate := func(d time.Duration) float64 { return float64(size>>20) / d.Seconds() }
	t.Logf("%d MiB: %.1f MiB/s in, %.1f MiB/s out; memory of nomad-kubelet: %d MiB before, at most %d MiB",
		size>>20, rate(in), rate(out), first>>20, highest>>20)
	if highest-first > maxMemoryGrowth {
		t.Errorf("the memory of nomad-kubelet grew from %d MiB to %d MiB", first>>20, highest>>20)
	}
}

func sha256Of(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return hex.EncodeToString(sum.Sum(nil)), err
}

// residentMemory returns the resident memory of a component in bytes (proc(5), VmRSS), or 0 if it does not run.
func residentMemory(component string) int64 {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", cluster.PID(component)))
	if err != nil {
		return 0
	}
	_, rest, _ := strings.Cut(string(data), "VmRSS:")
	kib, _ := strconv.ParseInt(strings.Fields(rest)[0], 10, 64)
	return kib << 10
}

// watchMemory samples the resident memory of a component. The returned function stops that, and returns the first and
// the highest value in bytes.
func watchMemory(t *testing.T, component string) func() (first, highest int64) {
	t.Helper()
	first := residentMemory(component)
	if first == 0 {
		t.Fatalf("cannot read the memory of %s", component)
	}
	stop, result := make(chan struct{}), make(chan int64)
	go func() {
		highest := first
		tick := time.NewTicker(100 * time.Millisecond)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				highest = max(highest, residentMemory(component))
			case <-stop:
				result <- highest
				return
			}
		}
	}()
	return func() (int64, int64) {
		close(stop)
		return first, <-result
	}
}

// openFiles returns how many files and connections a component has open.
func openFiles(t *testing.T, component string) int {
	t.Helper()
	entries, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", cluster.PID(component)))
	if err != nil {
		t.Fatal(err)
	}
	return len(entries)
}

// apiGoroutines returns the number and the stacks of the goroutines that serve the kubelet API in nomad-kubelet,
// including the goroutine that serves this request.
func apiGoroutines(t *testing.T) (n int, stacks string) {
	t.Helper()
	all := kubectl(t, "get", "--raw", "/api/v1/nodes/nomad/proxy/debug/pprof/goroutine?debug=2")
	var found []string
	for _, stack := range strings.Split(all, "\n\n") {
		for _, name := range []string{"nomadprovider/kubelet.", "nomadprovider/agents.", "internal/cluster/nomadstream."} {
			if strings.Contains(stack, "nomad-kubelet/"+name) {
				found = append(found, stack)
				break
			}
		}
	}
	return len(found), strings.Join(found, "\n\n")
}

// Clients that are killed leave nothing behind: no process in the container, and no goroutine or connection in any
// component. Not parallel: other tests open connections, too.
//
//test:lane e2e-quiet
func TestKilledClients(t *testing.T) {
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", `while :; do echo tick; sleep 1; done & httpd -p 127.0.0.1:8080 -h /tmp; `+idle))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	echo := create(t, kube, ns, pod("echo", "cat; "+idle, func(p *corev1.Pod) { p.Spec.Containers[0].Stdin = true }))
	await(t, kube, echo, 60*time.Second, "ready", ready)
	kubectl(t, "-n", ns, "exec", "p", "--", "true") // creates the connections that stay open
	components := []string{devcluster.NomadKubelet, devcluster.Nomad, devcluster.Docker, devcluster.APIServer}
	count := func() map[string]int {
		out := map[string]int{}
		for _, c := range components {
			out[c] = openFiles(t, c)
		}
		return out
	}
	pause(t, 3*time.Second) // connections of earlier tests are closed meanwhile
	before := count()
	goroutines, _ := apiGoroutines(t)

	const each = 5
	var clients []*background
	begin := func(in io.Reader, args ...string) *background {
		b := startKubectl(t, in, append([]string{"-n", ns}, args...)...)
		clients = append(clients, b)
		return b
	}
	for i := range each {
		open := func(first string) io.Reader {
			r, w := io.Pipe()
			go func() { _, _ = io.WriteString(w, first) }()
			t.Cleanup(func() { _ = w.Close() })
			return r
		}
		mark := strconv.Itoa(870000 + i)
		begin(nil, "exec", "p", "--", "sh", "-c", "echo begun; sleep "+mark).awaitOutput(t, "begun", 30*time.Second)
		begin(open(""), "exec", "-i", "p", "--", "sh", "-c", "echo begun; exec cat").
			awaitOutput(t, "begun", 30*time.Second)
		begin(open(""), "exec", "-i", "p", "--", "sh", "-c", "echo begun; sleep "+mark+"1").
			awaitOutput(t, "begun", 30*time.Second)
		begin(nil, "logs", "-f", "p").awaitOutput(t, "tick", 30*time.Second)
		begin(open("hello "+mark+"\n"), "attach", "-i", "echo").awaitOutput(t, "hello "+mark, 30*time.Second)
		f := begin(nil, "port-forward", "p", fmt.Sprintf("%d:8080", slot.Port(1+i)))
		f.awaitOutput(t, "Forwarding from", 30*time.Second)
		conn, err := net.Dial("tcp", slot.Address(1+i))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		f.awaitOutput(t, "Handling connection", 30*time.Second)
	}
	term := openTerminal(t, "-n", ns, "exec", "-it", "p", "--", "sh")
	term.awaitOutput(t, "/ # ", 30*time.Second)
	term.typeKeys(t, "sleep 8799999\r")
	processes := func() string {
		out, _, _ := execIn(t, p, "c", nil, "sh", "-c",
			`ps -o pid,args | grep -E "sleep 87[0-9]+|[c]at$|[s]h$" | grep -v grep`)
		return strings.TrimSpace(out)
	}
	eventually(t, 10*time.Second, "all commands run in the container", func() error {
		if out := processes(); strings.Count(out, "sleep 87") < 2*each+1 || strings.Count(out, "cat") < each {
			return fmt.Errorf("got processes %q", out)
		}
		return nil
	})
	during := count()
	if n, _ := apiGoroutines(t); n < goroutines+len(clients) {
		t.Errorf("got %d goroutines with %d clients, %d without", n, len(clients), goroutines)
	}

	for _, b := range clients {
		if err := b.Process.Kill(); err != nil {
			t.Error(err)
		}
	}
	term.kill(t)
	eventually(t, 20*time.Second, "the container has no process of a client any more", func() error {
		if out := processes(); out != "" {
			return fmt.Errorf("got processes %q", out)
		}
		return nil
	})
	eventually(t, 20*time.Second, "nomad-kubelet has no goroutine of a client any more", func() error {
		if n, stacks := apiGoroutines(t); n > goroutines {
			return fmt.Errorf("got %d goroutines, want %d:\n%s", n, goroutines, stacks)
		}
		return nil
	})
	// HTTP clients keep the connections that they used at the same time, until these were idle for 90 s (go-cleanhttp,
	// DefaultPooledTransport). Some connections are in use.
	const inUse = 2*each - 1
	eventually(t, 150*time.Second, "the components have closed the connections of the clients", func() error {
		var errs []error
		for c, n := range count() {
			if n > before[c]+inUse {
				errs = append(errs, fmt.Errorf("%s: got %d open files, %d before the clients, %d with them",
					c, n, before[c], during[c]))
			}
		}
		return errors.Join(errs...)
	})
	t.Logf("open files before the clients: %v, with them: %v, afterwards: %v", before, during, count())
}

// If an attached client is killed, the container can still write to its stdout.
func TestKilledAttach(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", `i=0; while :; do head -c 300000 /dev/zero | tr '\0' x; echo; `+
		`i=$((i+1)); echo $i > /tmp/n; sleep 0.1; done`))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	b := startKubectl(t, nil, "-n", ns, "attach", "p")
	b.awaitOutput(t, "xxxx", 30*time.Second)
	if err := b.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	written := func() int {
		out, _, _ := execIn(t, p, "c", nil, "cat", "/tmp/n")
		n, _ := strconv.Atoi(strings.TrimSpace(out))
		return n
	}
	// The container must write more than all buffers between it and the client can hold.
	first := written()
	eventually(t, 20*time.Second, "the container has written 40 more lines", func() error {
		if n := written(); n < first+40 {
			return fmt.Errorf("got %d lines, %d when the client was killed", n, first)
		}
		return nil
	})
}
