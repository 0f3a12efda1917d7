package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os/exec"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/interrupt"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A tunnel is one connection of port-forward, without a local port.
type tunnel struct {
	httpstream.Stream
	session httpstream.Connection
	// refusal gets the text of the stream for errors.
	refusal chan string
	forget  func() bool
	// ahead has what [tunnel.await] has read.
	ahead []byte
}

// shouldFallBack is kubectl's rule for an API server or a proxy without WebSockets.
func shouldFallBack(err error) bool {
	return httpstream.IsUpgradeFailure(err) || httpstream.IsHTTPSProxyError(err)
}

// dial connects to a port of a pod. The connection ends with ctx.
func (s *session) dial(ctx context.Context, pod *corev1.Pod, port int) (*tunnel, error) {
	if ctx.Err() != nil { // a stream of a closed session fails only after 30 seconds
		return nil, context.Cause(ctx)
	}
	url := s.kube.CoreV1().RESTClient().Post().
		Namespace(pod.Namespace).Resource("pods").Name(pod.Name).SubResource("portforward").URL()
	transport, upgrader, err := spdy.RoundTripperFor(s.config)
	if err != nil {
		return nil, err
	}
	socket, err := portforward.NewSPDYOverWebsocketDialerForStreaming(url, s.config)
	if err != nil {
		return nil, err
	}
	plain := spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, url)
	session, err := interrupt.Await(func() (httpstream.Connection, error) { // Dial takes no context
		session, _, err := portforward.NewFallbackDialerForStreaming(socket, plain, shouldFallBack).
			Dial(portforward.PortForwardProtocolV1Name)
		return session, err
	})
	if err != nil {
		return nil, err
	}
	t := &tunnel{session: session, refusal: make(chan string, 1)}
	t.forget = context.AfterFunc(ctx, func() { _ = session.Close() }) // the reads report the end
	headers := http.Header{}
	headers.Set(corev1.PortHeader, strconv.Itoa(port))
	headers.Set(corev1.PortForwardRequestIDHeader, "0")
	headers.Set(corev1.StreamType, corev1.StreamTypeError)
	problems, err := session.CreateStream(headers)
	if err == nil {
		go func() {
			text, _ := io.ReadAll(io.LimitReader(problems, 2000))
			t.refusal <- string(text)
			close(t.refusal)
		}()
		headers.Set(corev1.StreamType, corev1.StreamTypeData)
		t.Stream, err = session.CreateStream(headers)
	}
	if err != nil {
		return nil, errors.Join(err, t.Close())
	}
	return t, nil
}

// await returns when the pod has sent something.
func (t *tunnel) await() error {
	first := make([]byte, 1)
	_, err := io.ReadFull(t, first)
	t.ahead = first
	return err
}

// Read returns why the pod has refused the connection.
func (t *tunnel) Read(p []byte) (int, error) {
	if n := copy(p, t.ahead); n > 0 {
		t.ahead = t.ahead[n:]
		return n, nil
	}
	n, err := t.Stream.Read(p)
	if err != nil {
		select {
		case text := <-t.refusal:
			if text != "" {
				err = errors.New(text)
			}
		case <-time.After(100 * time.Millisecond):
		}
	}
	return n, err
}

func (t *tunnel) Close() error {
	t.forget()
	if t.Stream != nil {
		_ = t.Reset() // data that nobody reads would block the end of the session
	}
	return t.session.Close()
}

// join copies between a tunnel and the user's side, until the pod has ended the connection.
func (t *tunnel) join(in io.Reader, out io.Writer) error {
	defer t.Close()
	go func() {
		_, _ = io.Copy(t.Stream, in) // the other direction reports a broken connection
		_ = t.Stream.Close()         // likewise
	}()
	_, err := io.Copy(out, t)
	return err
}

// viewers are the programs that take vnc://, or else HOST::PORT.
var viewers = []string{"remote-viewer", "vncviewer", "xtigervncviewer"}

func vncCommand(f *flags) *cobra.Command {
	var port uint16
	var onlyPort bool
	cmd := f.command(&cobra.Command{
		Use: "vnc NAME", Short: "Show the screen of a VM", Args: cobra.ExactArgs(1),
		Long: `Show the screen of a VM.

It starts remote-viewer or vncviewer. Without them, it prints a local address
for any viewer. Each user of this machine can connect to that address.`,
	}, func(ctx context.Context, s *session, args []string) error {
		m, err := s.findRunning(ctx, args[0])
		if err != nil {
			return err
		} else if m.pod.Annotations[translate.AnnotationVMScreen] != "true" {
			return fmt.Errorf(`VM %s has no screen: create it with --screen, or give it the annotation %s: "true"`,
				m.name, translate.AnnotationVMScreen)
		}
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			return fmt.Errorf("--port: %w", err)
		}
		ctx, end := context.WithCancelCause(ctx)
		defer end(nil)
		context.AfterFunc(ctx, func() { _ = l.Close() })
		fmt.Fprintf(s.out, "The screen of VM %s is at vnc://%s. Press Ctrl-C to end.\n", m.name, l.Addr())
		if viewer := findViewer(ctx, l.Addr().(*net.TCPAddr)); viewer != nil && !onlyPort {
			go func() { end(viewer.Run()) }()
		}
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				t, err := s.dial(ctx, m.pod, vmspec.ScreenPort)
				if err == nil {
					err = t.join(conn, conn)
				}
				if _, local := errors.AsType[*net.OpError](err); err != nil && !local {
					end(err)
				}
			}()
		}
		if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	})
	cmd.Flags().Uint16Var(&port, "port", 0, "local port (default: any free one)")
	cmd.Flags().BoolVar(&onlyPort, "proxy-only", false, "start no viewer")
	return cmd
}

func findViewer(ctx context.Context, at *net.TCPAddr) *exec.Cmd {
	for i, name := range viewers {
		if _, err := exec.LookPath(name); err == nil && i == 0 {
			return exec.CommandContext(ctx, name, "vnc://"+at.String())
		} else if err == nil {
			return exec.CommandContext(ctx, name, fmt.Sprintf("%s::%d", at.IP, at.Port))
		}
	}
	return nil
}
