package e2e

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/remotecommand"
)

// checkVMShell checks exec through the guest program: a terminal, and more data than qemu-guest-agent takes.
func checkVMShell(t *testing.T, p *corev1.Pod) {
	t.Helper()
	awaitEvent(t, kube, p, "GuestProgram")
	url := kube.CoreV1().RESTClient().Post().Resource("pods").Namespace(p.Namespace).Name(p.Name).SubResource("exec").
		VersionedParams(&corev1.PodExecOptions{
			Container: "c", Command: []string{"sh"}, Stdin: true, Stdout: true, TTY: true,
		}, scheme.ParameterCodec).URL()
	shell, err := remotecommand.NewWebSocketExecutor(restCfg, "GET", url.String())
	must(t, err)
	ctx, disconnect := context.WithCancel(t.Context())
	defer disconnect()
	in, keyboard := io.Pipe()
	screen, sizes := &outputWatcher{then: func() {}}, make(fixedSize, 1)
	defer close(sizes)
	go func() {
		in.CloseWithError(shell.StreamWithContext(ctx,
			remotecommand.StreamOptions{Stdin: in, Stdout: screen, Tty: true, TerminalSizeQueue: sizes}))
	}()
	// typeUntil repeats the keys, because a size can arrive after them, and Ctrl-C discards input.
	typeUntil := func(keys, want string) {
		t.Helper()
		eventually(t, 30*time.Second, "the terminal shows "+want, func() error {
			screen.mu.Lock()
			got := screen.buf.String()
			screen.mu.Unlock()
			if strings.Contains(got, want) {
				return nil
			}
			_, err := io.WriteString(keyboard, keys)
			return fmt.Errorf("got %q (error: %v)", got, err)
		})
	}
	for _, width := range []uint16{120, 77} {
		sizes <- remotecommand.TerminalSize{Width: width, Height: 40}
		typeUntil("echo $TERM $(stty size)\r", fmt.Sprint("xterm 40 ", width))
	}
	typeUntil("sh -c 'echo sleeps $((1+1)); exec sleep 1000'\r", "sleeps 2")
	typeUntil("\x03echo awake $((1+2))\r", "awake 3")
	typeUntil("sh -c 'echo sleeps $((2+2)); exec sleep 1001'\r", "sleeps 4")
	disconnect()
	eventually(t, 30*time.Second, "the commands of the terminal end with kubectl", func() error {
		if out, _, _ := execIn(t, p, "c", nil, "ps"); strings.Contains(out, "sleep 1001") {
			return fmt.Errorf("got %s", out)
		}
		return nil
	})

	start, long := time.Now(), strings.Repeat("0123456789abcdef", 33<<16)
	if out, errOut, code := execIn(t, p, "c", strings.NewReader(long), "cat"); out != long || code != 0 {
		t.Errorf("cat: got %d bytes, want %d; stderr %q, exit code %d", len(out), len(long), errOut, code)
	}
	t.Logf("%d MiB passed through cat in %.1f s", len(long)>>20, time.Since(start).Seconds())
}
