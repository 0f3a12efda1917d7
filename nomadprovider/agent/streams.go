package agent

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"syscall"
	"time"

	containertypes "github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	corev1 "k8s.io/api/core/v1"
	remotecommandconsts "k8s.io/apimachinery/pkg/util/remotecommand"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	crirc "k8s.io/cri-streaming/pkg/streaming/remotecommand"
	utilexec "k8s.io/utils/exec"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/execstream"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podstdin"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmnet"
)

const (
	// streamIdle is how long a stream may be idle, as in the kubelet (pkg/kubelet/apis/config/v1beta1/defaults.go).
	streamIdle = 4 * time.Hour
	// streamCreation is how long kubectl may take to open its streams, as in the kubelet (cri/streaming).
	streamCreation = 30 * time.Second
	// drainTimeout is how long kubectl can continue to send after the pod has closed a forwarded connection, as in
	// containerd (internal/cri/server/sandbox_portforward_linux.go).
	drainTimeout = time.Second
)

// session handles one streaming request of the kubelet API.
type session struct {
	*Agent
	// ctx ends when the caller disconnects. PortForward uses this field, because the streaming library does not pass
	// the request's context to PortForward.
	ctx context.Context
	// stdin is true if the caller wants to send input. We need this flag because a websocket always has an input
	// stream, even if the caller did not ask for one.
	stdin   bool
	network *netdial.Namespace
	// allocation is set for port-forward.
	allocation string
}

var (
	_ crirc.Executor            = (*session)(nil)
	_ crirc.Attacher            = (*session)(nil)
	_ portforward.PortForwarder = (*session)(nil)
)

func (a *Agent) serveExec(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	a.serveStreams(w, r, func(w http.ResponseWriter, r *http.Request, s *session, o *crirc.Options) {
		execstream.Command{
			Executor: s, Container: q.Get(agentapi.ContainerParam), Argv: q[corev1.ExecCommandParam], Options: o,
			Idle: streamIdle, Creation: streamCreation,
		}.ServeHTTP(w, r)
	})
}

func (a *Agent) serveAttach(w http.ResponseWriter, r *http.Request) {
	container := r.URL.Query().Get(agentapi.ContainerParam)
	var config *containertypes.Config // nil for a VM
	if a.vmOf(container) == nil {
		c, err := a.Docker.ContainerInspect(r.Context(), container, client.ContainerInspectOptions{})
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		container, config = c.Container.ID, c.Container.Config
	}
	a.serveStreams(w, r, func(w http.ResponseWriter, r *http.Request, s *session, o *crirc.Options) {
		// The container's configuration decides whether there is a terminal; the request does not
		// (pkg/kubelet/kubelet_pods.go, GetAttach). With a terminal, there is no separate stderr.
		if config != nil {
			o.TTY, o.Stderr = config.Tty, o.Stderr && !config.Tty
		}
		crirc.ServeAttach(w, r, s, "", "", container, o, streamIdle, streamCreation,
			remotecommandconsts.SupportedStreamingProtocols)
	})
}

func (a *Agent) serveStreams(w http.ResponseWriter, r *http.Request,
	serve func(http.ResponseWriter, *http.Request, *session, *crirc.Options)) {
	o, err := crirc.NewOptions(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	serve(execstream.OnHangup(w, cancel), r.WithContext(ctx), &session{Agent: a, ctx: ctx, stdin: o.Stdin}, o)
}

// ExecInContainer implements [crirc.Executor]. It reports a non-zero exit code as a CodeExitError. Do not wrap this
// error: the streaming library would not recognize it.
func (s *session) ExecInContainer(ctx context.Context, _, _, container string, argv []string,
	in io.Reader, out, errOut io.WriteCloser, tty bool, resize <-chan crirc.TerminalSize, _ time.Duration) error {
	if !s.stdin {
		in = nil
	}
	all := streams{in: in, out: out, errOut: errOut, tty: tty, sizes: resize}
	// Send SIGHUP to the command if kubectl disconnects. To keep running, a command can ignore SIGHUP (nohup).
	code, err := s.exec(ctx, container, argv, all, syscall.SIGHUP)
	if err == nil && code != 0 {
		return utilexec.CodeExitError{Err: fmt.Errorf("command terminated with exit code %d", code), Code: code}
	}
	return err
}

// AttachContainer implements [crirc.Attacher]. container is a Docker container ID or the name of a VM.
func (s *session) AttachContainer(ctx context.Context, _, _, container string,
	in io.Reader, out, errOut io.WriteCloser, tty bool, resize <-chan crirc.TerminalSize) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if !s.stdin {
		in = nil
	}
	if m := s.vmOf(container); m != nil && in == nil {
		release, err := s.shares().streams.take(tenant.Of(s.ctx))
		if err != nil {
			return err
		}
		defer release()
		return s.followVM(ctx, m, orDiscard(out))
	} else if m != nil {
		return m.Console.Join(ctx, in, orDiscard(out))
	}
	var stdinOnce net.Conn // the input of a container with stdinOnce
	if in != nil {
		stdinOnce, _ = podstdin.Dial(container) // fails for a container without stdinOnce
	}
	if stdinOnce != nil {
		defer stdinOnce.Close()
	}
	engine, err := s.Docker.ContainerAttach(ctx, container, client.ContainerAttachOptions{
		Stream: true, Stdin: in != nil && stdinOnce == nil, Stdout: true, Stderr: true, DetachKeys: detachKeys,
	})
	if err != nil {
		return err
	}
	if stdinOnce != nil { // send input only after attaching, because the container may exit as soon as it has input
		go func(in io.Reader) {
			_, _ = io.Copy(stdinOnce, in) // ends when the client or the container closes its side
			stdinOnce.Close()
		}(in)
		in = nil
	}
	all := streams{in: in, out: out, errOut: errOut, tty: tty, sizes: resize}
	go all.resize(ctx, func(size client.ContainerResizeOptions) error {
		_, err := s.Docker.ContainerResize(ctx, container, size)
		return err
	})
	// Do not forward the end of the input (EOF), because Docker would then close the output, too.
	return all.copy(ctx, engine.HijackedResponse, false)
}

func (a *Agent) servePortForward(w http.ResponseWriter, r *http.Request) {
	o, err := portforward.NewV4Options(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	network, err := a.networkOf(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer network.Close()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	q := r.URL.Query()
	s := &session{Agent: a, ctx: ctx, network: network, allocation: q.Get(agentapi.AllocationParam)}
	portforward.ServePortForward(execstream.OnHangup(w, cancel), r.WithContext(ctx), s, q.Get(agentapi.NameParam),
		q.Get(agentapi.UIDParam), o, streamIdle, streamCreation, portforward.SupportedProtocols)
}

// dialLocal connects to a port on the pod's localhost, or to the screen of its VM.
func (s *session) dialLocal(port int32) (halfCloser, error) {
	if sandbox, err := gvisor.Of(s.allocation); err != nil {
		return nil, err
	} else if sandbox != nil {
		return dialSandbox(s.ctx, sandbox, int(port))
	}
	conn, err := s.dialScreen(s.ctx, s.allocation, port)
	if conn == nil && err == nil {
		conn, err = s.network.Dial(func() (net.Conn, error) { return vmnet.DialLocal(s.ctx, int(port)) })
	}
	if err != nil {
		return nil, err
	}
	return conn.(halfCloser), nil
}

// PortForward implements [portforward.PortForwarder]. It forwards one connection.
func (s *session) PortForward(_ context.Context, _, _ string, port int32, stream io.ReadWriteCloser) error {
	release, err := s.shares().streams.take(tenant.Of(s.ctx))
	if err != nil {
		return err
	}
	defer release()
	conn, err := s.dialLocal(port)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(s.ctx, func() { _ = conn.Close() })()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		_, _ = io.Copy(conn, stream) // only an error of the copy from conn is returned
		_ = conn.CloseWrite()
	}()
	if _, err := io.Copy(stream, conn); err != nil {
		return err
	}
	select {
	case <-sent:
	case <-time.After(drainTimeout):
	case <-s.ctx.Done():
	}
	return nil
}
