package e2e

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
)

// executors returns client-go's ways to run a command. kubectl uses "fallback": websocket, or SPDY if the server does
// not support websocket.
func executors(t *testing.T, p *corev1.Pod, o *corev1.PodExecOptions) map[string]remotecommand.Executor {
	t.Helper()
	url := kube.CoreV1().RESTClient().Post().Resource("pods").Namespace(p.Namespace).Name(p.Name).SubResource("exec").
		VersionedParams(o, scheme.ParameterCodec).URL()
	spdy, err := remotecommand.NewSPDYExecutor(restCfg, "POST", url)
	if err != nil {
		t.Fatal(err)
	}
	ws, err := remotecommand.NewWebSocketExecutor(restCfg, "GET", url.String())
	if err != nil {
		t.Fatal(err)
	}
	fallback, err := remotecommand.NewFallbackExecutor(ws, spdy, httpstream.IsUpgradeFailure)
	if err != nil {
		t.Fatal(err)
	}
	return map[string]remotecommand.Executor{"spdy": spdy, "websocket": ws, "fallback": fallback}
}

// client-go's remotecommand transfers stdin, stdout, stderr, the exit code and the terminal size with each of its
// protocols.
//
//test:lane e2e-quiet test-speed
func TestRemoteCommand(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	const lines = 20_000
	in := strings.Repeat("0123456789abcdef\n", lines)
	script := `n=$(wc -l); seq ` + strconv.Itoa(lines) + `; echo "read $n" >&2; exit 41`
	for name, ex := range executors(t, p, &corev1.PodExecOptions{
		Container: "c", Command: []string{"sh", "-c", script}, Stdin: true, Stdout: true, Stderr: true,
	}) {
		var out, errOut bytes.Buffer
		begin := time.Now()
		err := ex.StreamWithContext(t.Context(),
			remotecommand.StreamOptions{Stdin: strings.NewReader(in), Stdout: &out, Stderr: &errOut})
		var exit interface{ ExitStatus() int }
		if !errors.As(err, &exit) || exit.ExitStatus() != 41 {
			t.Errorf("%s: got error %v, want exit code 41", name, err)
		}
		t.Logf("%s: %d kB in and %d kB out in %s",
			name, len(in)/1000, out.Len()/1000, time.Since(begin).Round(time.Millisecond))
		got := strings.Count(out.String(), "\n")
		if got != lines || !strings.HasSuffix(out.String(), "\n"+strconv.Itoa(lines)+"\n") ||
			errOut.String() != fmt.Sprintf("read %d\n", lines) {
			t.Errorf("%s: got %d lines, want %d; got stderr %q", name, got, lines, errOut.String())
		}
	}
	script = `until [ "$(stty size 2>/dev/null)" = "40 120" ]; do sleep 0.1; done; echo sized; tty`
	for name, ex := range executors(t, p, &corev1.PodExecOptions{
		Container: "c", Command: []string{"sh", "-c", script}, Stdin: true, Stdout: true, TTY: true,
	}) {
		var out bytes.Buffer
		size := make(fixedSize, 1)
		size <- remotecommand.TerminalSize{Width: 120, Height: 40}
		keyboard, typed := io.Pipe()
		begin := time.Now()
		err := ex.StreamWithContext(t.Context(),
			remotecommand.StreamOptions{Stdin: keyboard, Stdout: &out, Tty: true, TerminalSizeQueue: size})
		close(size)
		_ = typed.Close()
		// stdin is still open when the command ends. The session must end nevertheless.
		speed.AtMost(t, name+": the session with a terminal", time.Since(begin), 8*time.Second)
		if err != nil || !strings.HasPrefix(out.String(), "sized\r\n/dev/") {
			t.Errorf("%s: the terminal shows %q (error: %v)", name, out.String(), err)
		}
	}
}

// client-go's port-forward also works over websocket, which kubectl uses. One session transfers many connections, one
// after another.
func TestPortForwardByWebsocket(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("web", `mkdir /www && echo hello > /www/f && exec httpd -f -p 127.0.0.1:8080 -h /www`))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	awaitPage(t, p, 8080, "/f")
	ws, spdy := dialers(t, p)
	for name, dialer := range map[string]httpstream.Dialer{
		"websocket": ws, "fallback": portforward.NewFallbackDialerForStreaming(ws, spdy, httpstream.IsUpgradeFailure),
	} {
		base := forwardWith(t, dialer, 8080)
		for range 20 {
			resp, err := http.Get(base + "/f")
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			body, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			if err != nil || string(body) != "hello\n" {
				t.Fatalf("%s: got %q (error: %v)", name, body, err)
			}
		}
	}
}

// A watch of a node's pods, as k9s and node agents use it, reports each phase in order. It starts at the
// resourceVersion of a list.
func TestWatchByNode(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	onNode := metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("spec.nodeName", "nomad").String()}
	list, err := kube.CoreV1().Pods("").List(t.Context(), onNode)
	if err != nil {
		t.Fatal(err)
	}
	onNode.ResourceVersion, onNode.AllowWatchBookmarks = list.ResourceVersion, true
	w, err := kube.CoreV1().Pods("").Watch(t.Context(), onNode)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	dir, mount := diary(t)
	p := create(t, kube, ns, pod("p", untilLetGo+"exit 0", mount))
	var seen []string
	version := uint64(0)
	limit := time.After(patient(60 * time.Second))
	for deleted := false; !deleted; {
		select {
		case e, ok := <-w.ResultChan():
			got, isPod := e.Object.(*corev1.Pod)
			if !ok || !isPod {
				t.Fatalf("the watch ended: %v", e)
			}
			v, err := strconv.ParseUint(got.ResourceVersion, 10, 64)
			if err != nil || v < version {
				t.Errorf("%s of pod %s: got resourceVersion %s after %d",
					e.Type, got.Name, got.ResourceVersion, version)
			}
			version = v
			if got.UID != p.UID {
				continue
			}
			event := string(e.Type) + " " + string(got.Status.Phase)
			if !slices.Contains(seen, event) {
				seen = append(seen, event)
			}
			if got.Status.Phase == corev1.PodRunning {
				letGo(t, dir)
			}
			if got.Status.Phase == corev1.PodSucceeded && got.DeletionTimestamp == nil {
				remove(t, kube, p, nil)
			}
			deleted = e.Type == watch.Deleted
		case <-limit:
			t.Fatalf("the pod is not deleted after 60s; got events %q", seen)
		}
	}
	// The pod may change while it is pending, but need not.
	seen = slices.DeleteFunc(seen, func(s string) bool { return s == "MODIFIED Pending" })
	if want := []string{
		"ADDED Pending", "MODIFIED Running", "MODIFIED Succeeded", "DELETED Succeeded",
	}; !slices.Equal(seen, want) {
		t.Errorf("got events %q, want %q", seen, want)
	}
}

// kubectl wait ends when its condition is true, and fails after its timeout.
func TestKubectlWait(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", idle, restart(corev1.RestartPolicyAlways)))
	never := startKubectl(t, nil, "-n", ns, "wait", "pod/p", "--for=jsonpath={.status.phase}=Failed", "--timeout=5s")
	kubectl(t, "-n", ns, "wait", "pod/p", "--for=jsonpath={.status.phase}=Running", "--timeout=60s")
	kubectl(t, "-n", ns, "wait", "pod/p", "--for=condition=Ready", "--timeout=60s")
	kubectl(t, "-n", ns, "wait", "pod/p",
		"--for=jsonpath={.status.containerStatuses[0].state.running.startedAt}", "--timeout=10s")
	deleted := startKubectl(t, nil, "-n", ns, "wait", "pod/p", "--for=delete", "--timeout=1h")
	if err := never.awaitExit(t, 20*time.Second); err == nil {
		t.Error("kubectl wait succeeded, but the pod has not failed")
	}
	select {
	case err := <-deleted.done:
		t.Fatalf("kubectl wait --for=delete ended before the pod was deleted: %v", err)
	default:
	}
	remove(t, kube, p, nil)
	if err := deleted.awaitExit(t, 60*time.Second); err != nil {
		t.Errorf("kubectl wait --for=delete: %v", err)
	}
	if _, err := kube.CoreV1().Pods(ns).Get(t.Context(), "p", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("kubectl wait --for=delete ended, but the pod still exists (error: %v)", err)
	}
}

// kubectl run -it --rm starts a shell in a new pod, with the size of the terminal. It deletes the pod when the shell
// exits.
func TestKubectlRunInTerminal(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	term := openTerminal(t, "run", "-n", ns, "-it", "--rm", "--restart=Never", "--image="+image,
		"--overrides="+virtualNodeOverrides, "shell", "--", "sh")
	// The first prompt is lost if the shell prints it before kubectl attaches. So kubectl advises to press enter.
	term.awaitOutput(t, "try pressing enter", 60*time.Second)
	term.typeKeys(t, "\r")
	term.awaitOutput(t, "/ # ", 60*time.Second)
	term.typeKeys(t, "echo $((6*7)) in $(hostname)\r")
	term.awaitOutput(t, "42 in shell", 20*time.Second)
	eventually(t, 20*time.Second, "the shell has the size of the terminal", func() error {
		term.typeKeys(t, "stty size\r")
		pause(t, 300*time.Millisecond)
		term.mu.Lock()
		defer term.mu.Unlock()
		if !strings.Contains(term.shown.String(), "40 120") {
			return fmt.Errorf("the terminal shows %q", term.shown.String())
		}
		return nil
	})
	term.typeKeys(t, "exit 3\r")
	select {
	case err := <-term.done:
		var exit *exec.ExitError
		if !errors.As(err, &exit) || exit.ExitCode() != 3 {
			t.Errorf("kubectl run: got error %v, want exit code 3", err)
		}
	case <-time.After(patient(60 * time.Second)):
		t.Fatalf("kubectl run has not ended after 60s; the terminal shows %q", term.shown.String())
	}
	term.awaitOutput(t, `pod "shell" deleted`, 10*time.Second)
	eventually(t, 30*time.Second, "the pod is deleted", func() error {
		_, err := kube.CoreV1().Pods(ns).Get(t.Context(), "shell", metav1.GetOptions{})
		if !apierrors.IsNotFound(err) {
			return fmt.Errorf("got error %v, want not found", err)
		}
		return nil
	})
}

// kubectl debug --target starts a container that sees the processes of the target, and attaches to it.
func TestKubectlDebug(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", "exec sleep 76543", restart(corev1.RestartPolicyAlways)))
	await(t, kube, p, 60*time.Second, "ready", ready)
	in, typed := io.Pipe()
	defer typed.Close()
	b := startKubectl(t, in, "debug", "-n", ns, "p", "-i", "--image="+image, "--target=c", "-c", "dbg",
		"--profile=general", // the default of newer versions, which asks for SYS_PTRACE
		"--", "sh", "-c", `read -r line; echo "got $line"; ps | grep -c "[s]leep 76543"; exit 0`)
	// kubectl reads its stdin when it is attached.
	go func() { _, _ = io.WriteString(typed, "marco\n") }()
	b.awaitOutput(t, "got marco\n1\n", 60*time.Second)
	_ = typed.Close()
	if err := b.awaitExit(t, 30*time.Second); err != nil {
		t.Errorf("kubectl debug: %v", err)
	}
	awaitEventWith(t, kube, p, "Approximated", "without SYS_PTRACE")
}

// kubectl cp copies a directory into a pod and back without changes.
func TestKubectlCopy(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	from, to := filepath.Join(t.TempDir(), "tree"), filepath.Join(t.TempDir(), "back")
	big := make([]byte, 3<<20)
	_, _ = rand.Read(big)
	files := map[string]struct {
		data []byte
		mode fs.FileMode
	}{
		"big":                  {big, 0o600},
		"empty":                {nil, 0o644},
		"deep/er/still/run.sh": {[]byte("#!/bin/sh\necho ran\n"), 0o755},
		"with space/ü":         {[]byte("x"), 0o640},
	}
	for name, f := range files {
		path := filepath.Join(from, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, f.data, f.mode); err != nil {
			t.Fatal(err)
		}
	}
	kubectl(t, "cp", from, ns+"/p:/tmp/tree", "-c", "c")
	if out := kubectl(t, "-n", ns, "exec", "p", "--", "/tmp/tree/deep/er/still/run.sh"); out != "ran\n" {
		t.Errorf("the copied script: got %q, want %q", out, "ran\n")
	}
	out := kubectl(t, "-n", ns, "exec", "p", "--", "stat", "-c", "%a", "/tmp/tree/big", "/tmp/tree/with space/ü")
	if want := "600\n640\n"; out != want {
		t.Errorf("got file modes %q, want %q", out, want)
	}
	kubectl(t, "cp", ns+"/p:/tmp/tree", to, "-c", "c")
	n := 0
	err := filepath.WalkDir(to, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		n++
		name, _ := filepath.Rel(to, path)
		want, known := files[name]
		got, err := os.ReadFile(path)
		if err != nil || !known || !bytes.Equal(got, want.data) {
			t.Errorf("%s: got %d bytes, want %d with the same content (error: %v)", name, len(got), len(want.data), err)
		}
		return nil
	})
	if err != nil || n != len(files) {
		t.Errorf("got %d files back, want %d (error: %v)", n, len(files), err)
	}
}

// The kubelet API is available through the API server's node proxy, and rejects requests without authentication.
func TestNodeProxy(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	for _, path := range []string{"/pods", "/runningpods/"} {
		out := kubectl(t, "get", "--raw", "/api/v1/nodes/nomad/proxy"+path)
		if !strings.Contains(out, string(p.UID)) || !strings.Contains(out, `"kind":"PodList"`) {
			t.Errorf("%s: got %.300s, want a PodList with the pod", path, out)
		}
	}
	if out := kubectl(t, "get", "--raw", "/api/v1/nodes/nomad/proxy/healthz"); out != "ok" {
		t.Errorf("/healthz: got %q, want ok", out)
	}
	if out, err := tryKubectl(t, "", "get", "--raw", "/api/v1/nodes/nomad/proxy/configz"); err == nil {
		t.Errorf("/configz: got %q, want an error", out)
	}
	out := kubectl(t, "get", "--raw", "/api/v1/nodes/"+secondNode+"/proxy/pods")
	if strings.Contains(out, string(p.UID)) {
		t.Errorf("the other virtual node also has the pod: %.300s", out)
	}
	anonymous := &http.Client{
		Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}, Timeout: 10 * time.Second,
	}
	resp, err := anonymous.Get("https://" + cluster.KubeletAddress() + "/pods")
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	if resp.StatusCode != http.StatusUnauthorized {
		t.Errorf("/pods without authentication: got status %s, want 401", resp.Status)
	}
}

// A program in a terminal gets each key immediately, including those with which a user detaches from docker attach.
func TestKeysInTerminal(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	term := openTerminal(t, "-n", ns, "exec", "-it", "p", "--",
		"sh", "-c", "stty raw -echo; echo begun; head -c 1 | od -b; head -c 2 | od -b")
	term.awaitOutput(t, "begun", 30*time.Second)
	term.typeKeys(t, "\x10")
	term.awaitOutput(t, " 020", 30*time.Second)
	term.typeKeys(t, "\x10\x11")
	term.awaitOutput(t, " 020 021", 30*time.Second)
}

// Ctrl-C reaches the program in the terminal, and does not end the session (moby/moby#11503).
func TestInterruptInTerminal(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	await(t, kube, create(t, kube, ns, pod("p", idle)), 60*time.Second, "ready", ready)
	term := openTerminal(t, "-n", ns, "exec", "-it", "p", "--", "sh", "-c",
		`trap 'echo interrupted' INT; sh -c 'echo begun; exec sleep 600'; read line; echo "got $line"`)
	term.awaitOutput(t, "begun", 30*time.Second)
	term.typeKeys(t, "\x03")
	term.awaitOutput(t, "interrupted", 30*time.Second)
	term.typeKeys(t, "more\n")
	term.awaitOutput(t, "got more", 30*time.Second)
}
