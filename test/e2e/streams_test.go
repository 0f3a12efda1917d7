//test:lane test-docker
package e2e

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/remotecommand"
)

// attachTo attaches to a container, over SPDY or WebSocket, until its streams end.
func attachTo(
	t *testing.T, p *corev1.Pod, websocket bool, o corev1.PodAttachOptions, s remotecommand.StreamOptions,
) error {
	t.Helper()
	url := kube.CoreV1().RESTClient().Post().Resource("pods").Namespace(p.Namespace).Name(p.Name).SubResource("attach").
		VersionedParams(&o, scheme.ParameterCodec).URL()
	var ex remotecommand.Executor
	var err error
	if websocket {
		ex, err = remotecommand.NewWebSocketExecutor(restCfg, "GET", url.String())
	} else {
		ex, err = remotecommand.NewSPDYExecutor(restCfg, "POST", url)
	}
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patient(60*time.Second))
	defer cancel()
	return ex.StreamWithContext(ctx, s)
}

// Input reaches the container's main process, and its output reaches the client. With stdinOnce, the input of the
// container ends when that of the client ends.
func TestAttach(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `read -r line; echo "got $line"; echo oops >&2; cat; echo end`
	for name, websocket := range map[string]bool{"spdy": false, "websocket": true} {
		p := create(t, kube, ns, pod(name, script, func(p *corev1.Pod) {
			p.Spec.Containers[0].Stdin, p.Spec.Containers[0].StdinOnce = true, true
		}))
		p = await(t, kube, p, 60*time.Second, "ready", ready)
		var out, errOut bytes.Buffer
		err := attachTo(t, p, websocket, corev1.PodAttachOptions{Container: "c", Stdin: true, Stdout: true, Stderr: true},
			remotecommand.StreamOptions{Stdin: strings.NewReader("a line\nthe rest\n"), Stdout: &out, Stderr: &errOut})
		if err != nil || out.String() != "got a line\nthe rest\nend\n" || errOut.String() != "oops\n" {
			t.Errorf("%s: got stdout %q, stderr %q, error %v", name, out.String(), errOut.String(), err)
		}
		await(t, kube, p, 30*time.Second, "succeeded", phase(corev1.PodSucceeded))
	}
}

// fixedSize is the size of a terminal that does not change. It implements [remotecommand.TerminalSizeQueue].
type fixedSize chan remotecommand.TerminalSize

func (s fixedSize) Next() *remotecommand.TerminalSize {
	size, ok := <-s
	if !ok {
		return nil
	}
	return &size
}

func TestAttachToTerminal(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `while read -r line; do test "$line" = bye && exit 0; stty size; done`
	p := create(t, kube, ns, pod("tty", script, func(p *corev1.Pod) {
		p.Spec.Containers[0].Stdin, p.Spec.Containers[0].TTY = true, true
	}))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	size := make(fixedSize, 1)
	size <- remotecommand.TerminalSize{Width: 120, Height: 40}
	defer close(size)
	in, typed := io.Pipe()
	output := &outputWatcher{want: "40 120", then: func() { _, _ = io.WriteString(typed, "bye\n") }}
	go func() {
		// The size has its own stream and can arrive after the input. So request it until it is there.
		for !output.found() && t.Context().Err() == nil {
			_, _ = io.WriteString(typed, "\n")
			pause(t, 300*time.Millisecond)
		}
	}()
	err := attachTo(t, p, false, corev1.PodAttachOptions{Container: "c", Stdin: true, Stdout: true, TTY: true},
		remotecommand.StreamOptions{Stdin: in, Stdout: output, Tty: true, TerminalSizeQueue: size})
	if err != nil || !output.found() {
		t.Errorf("got output %q, want it to contain %q (error: %v)", output.buf.String(), output.want, err)
	}
	await(t, kube, p, 30*time.Second, "succeeded", phase(corev1.PodSucceeded))
}

// outputWatcher is a writer that keeps the output and calls then once, when the output contains want.
type outputWatcher struct {
	mu   sync.Mutex
	buf  bytes.Buffer
	want string
	then func()
	once sync.Once
}

func (w *outputWatcher) Write(p []byte) (int, error) {
	w.mu.Lock()
	w.buf.Write(p)
	w.mu.Unlock()
	if w.found() {
		w.once.Do(func() { go w.then() })
	}
	return len(p), nil
}

func (w *outputWatcher) found() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return strings.Contains(w.buf.String(), w.want)
}

// kubectl run creates a pod, attaches to it, and exits with its exit code.
func TestKubectlRun(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	out, err := tryKubectl(t, "hello\n", "run", "-n", ns, "-i", "--rm", "--restart=Never", "--image="+image,
		"--overrides="+virtualNodeOverrides, "--quiet", "echo", "--", "sh", "-c", "cat; exit 4")
	if !strings.Contains(out, "hello") || exitCode(err) != 4 {
		t.Errorf("got output %q and error %v, want the input and exit code 4", out, err)
	}
}

// Port-forward reaches a server that listens only on the pod's loopback address. Parallel connections transfer all
// bytes.
func TestPortForward(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `mkdir /www && head -c 20000000 /dev/urandom > /www/f && cd /www && httpd -f -p 127.0.0.1:8080`
	p := create(t, kube, ns, pod("web", script, restart(corev1.RestartPolicyAlways)))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	var want string
	eventually(t, 20*time.Second, "the server runs", func() error {
		out, _, _ := execIn(t, p, "c", nil, "sh", "-c", "pidof httpd && sha256sum /www/f")
		fields := strings.Fields(out)
		if len(fields) != 3 {
			return fmt.Errorf("got %q, want the PID and the checksum", out)
		}
		want = fields[1]
		return nil
	})
	url := forwardTo(t, p, 8080)
	errs := make(chan error)
	const n = 8
	for range n {
		go func() {
			resp, err := http.Get(url + "/f")
			if err != nil {
				errs <- err
				return
			}
			defer resp.Body.Close()
			sum := sha256.New()
			size, err := io.Copy(sum, resp.Body)
			if got := hex.EncodeToString(sum.Sum(nil)); err == nil && got != want {
				err = fmt.Errorf("got %d bytes with checksum %s, want %s", size, got, want)
			}
			errs <- err
		}()
	}
	for range n {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	resp, err := http.Get(forwardTo(t, p, 8081))
	if err == nil {
		resp.Body.Close()
		t.Error("port-forward to a port without a server succeeded")
	}
}
