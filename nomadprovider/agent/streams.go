package agent

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	remotecommandconsts "k8s.io/apimachinery/pkg/util/remotecommand"
	"k8s.io/cri-streaming/pkg/streaming/portforward"
	crirc "k8s.io/cri-streaming/pkg/streaming/remotecommand"
	utilexec "k8s.io/utils/exec"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/execstream"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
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
	stdin bool
	// pod is set for port-forward.
	pod pod
	// attach is set for attach.
	attach attachment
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
	a.serveStreams(w, r, func(w http.ResponseWriter, r *http.Request, s *session, o *crirc.Options) {
		var err error
		if s.attach, err = a.workloadOf(container).Attach(s.ctx, o); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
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
	code, err := s.workloadOf(container).Exec(ctx, argv, all, syscall.SIGHUP)
	if err == nil && code != 0 {
		return utilexec.CodeExitError{Err: fmt.Errorf("command terminated with exit code %d", code), Code: code}
	}
	return err
}

// AttachContainer implements [crirc.Attacher].
func (s *session) AttachContainer(ctx context.Context, _, _, _ string,
	in io.Reader, out, errOut io.WriteCloser, tty bool, resize <-chan crirc.TerminalSize) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if !s.stdin {
		in = nil
	}
	return s.attach(ctx, streams{in: in, out: out, errOut: errOut, tty: tty, sizes: resize})
}

func (a *Agent) servePortForward(w http.ResponseWriter, r *http.Request) {
	o, err := portforward.NewV4Options(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	p, err := podOf(r)
	if err == nil {
		err = a.checkNetwork(r.Context(), p)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	q := r.URL.Query()
	s := &session{Agent: a, ctx: ctx, pod: p}
	caller := execstream.OnHangup(w, cancel)
	// The library keeps the connection for good if streams arrive at the end of a session. kubectl would never exit.
	defer caller.Hangup()
	portforward.ServePortForward(caller, r.WithContext(ctx), s, q.Get(agentapi.NameParam),
		q.Get(agentapi.UIDParam), o, streamIdle, streamCreation, portforward.SupportedProtocols)
}

// PortForward implements [portforward.PortForwarder]. It forwards one connection. If the pod does not accept that,
// the error ends kubectl, as on a kubelet. This is also how kubectl learns that the pod is gone.
func (s *session) PortForward(_ context.Context, _, _ string, port int32, stream io.ReadWriteCloser) error {
	release, err := s.shares().streams.take(tenant.Of(s.ctx))
	if err != nil {
		return err
	}
	defer release()
	// The session must not keep the namespace. After the pod's end, a connection in it would wait for minutes.
	network, err := s.network(s.ctx, s.pod)
	if err != nil {
		return err
	}
	conn, err := s.portsOf(s.pod.allocation).Dial(s.ctx, network, int(port))
	_ = network.Close() // it was only read
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(s.ctx, func() { _ = conn.Close() })()
	return forward(s.ctx, stream, conn)
}
