package agent

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/websocket"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// forwardLab is an agent, and a server in a pod with the client's network. A caller's first byte says what that does.
type forwardLab struct {
	*testing.T
	url    *url.URL
	server net.Listener
	port   int
	// cut gets a value when an endless answer has failed.
	cut chan struct{}
}

const greet, greetAndReset, greetAndClose, endless = "g", "r", "c", "e"

func newForwardLab(t *testing.T) *forwardLab {
	a, allocations := withPods(t, "default")
	a.Docker = a.runs.Docker
	agent := httptest.NewServer(a.handler())
	t.Cleanup(agent.Close)
	l := &forwardLab{T: t, cut: make(chan struct{}, 100)}
	var err error
	l.url, err = url.Parse(agent.URL + agentapi.PortForwardPath + "?host=true&" + agentapi.AllocationParam + "=" + allocations["default"])
	l.must(err)
	l.server, err = net.Listen("tcp4", "127.0.0.1:0")
	l.must(err)
	t.Cleanup(func() { l.server.Close() })
	l.port = l.server.Addr().(*net.TCPAddr).Port
	go func() {
		for conn, err := l.server.Accept(); err == nil; conn, err = l.server.Accept() {
			go l.answer(conn.(*net.TCPConn))
		}
	}()
	return l
}

func (l *forwardLab) must(err error) {
	if l.Helper(); err != nil {
		l.Fatal(err)
	}
}

// answer ignores errors, because its caller sees them.
func (l *forwardLab) answer(conn *net.TCPConn) {
	defer conn.Close()
	kind := make([]byte, 1)
	_, _ = conn.Read(kind)
	_, err := io.WriteString(conn, "hello")
	switch string(kind) {
	case greet:
		_, _ = io.Copy(io.Discard, conn)
	case greetAndReset:
		_ = conn.SetLinger(0)
	case endless:
		for block := make([]byte, 1<<10); err == nil; time.Sleep(time.Millisecond) {
			_, err = conn.Write(block)
		}
		l.cut <- struct{}{}
	}
}

func (l *forwardLab) dialer() httpstream.Dialer {
	transport, upgrader, err := spdy.RoundTripperFor(&rest.Config{})
	l.must(err)
	return spdy.NewDialerForStreaming(upgrader, &http.Client{Transport: transport}, http.MethodPost, l.url)
}

// kubectl's forwarder outlives each failure of an established connection, and ends if the pod accepts none.
func TestForwardOutlivesConnection(t *testing.T) {
	l := newForwardLab(t)
	ended, ready := make(chan error, 1), make(chan struct{})
	kubectl, err := portforward.NewOnAddressesForStreaming(l.dialer(), []string{"127.0.0.1"}, []string{fmt.Sprint(":", l.port)},
		t.Context().Done(), ready, io.Discard, io.Discard)
	l.must(err)
	go func() { ended <- kubectl.ForwardPorts() }()
	select {
	case <-ready:
	case err := <-ended:
		t.Fatal(err)
	}
	ports, err := kubectl.GetPorts()
	l.must(err)
	dial := func() *net.TCPConn {
		conn, err := net.DialTCP("tcp4", nil, &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(ports[0].Local)})
		l.must(err)
		t.Cleanup(func() { conn.Close() })
		l.must(conn.SetDeadline(time.Now().Add(30 * time.Second)))
		return conn
	}
	call := func(kind string) *net.TCPConn {
		t.Helper()
		conn := dial()
		_, err := io.WriteString(conn, kind)
		l.must(err)
		_, err = io.ReadFull(conn, make([]byte, len("hello")))
		l.must(err)
		return conn
	}
	for range 5 { // SPDY has five queues, and one that is blocked would go unnoticed
		_, err := io.Copy(io.Discard, call(greetAndReset))
		l.must(err)
		upload := call(greetAndClose)
		for block := make([]byte, 32<<10); err == nil; {
			_, err = upload.Write(block)
		}
		if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
			t.Fatal("an upload hangs after the server has closed")
		}
		download := call(endless)
		l.must(errors.Join(download.SetLinger(0), download.Close()))
		call(greet).Close()
	}
	l.server.Close()
	dial()
	select {
	case err := <-ended:
		if !errors.Is(err, portforward.ErrLostConnectionToPod) {
			t.Errorf("got the error %v", err)
		}
	case <-time.After(30 * time.Second):
		t.Error("kubectl goes on, although the pod refuses connections")
	}
}

// A stream that its caller has reset does not keep the server sending.
func TestForwardEndsWithStream(t *testing.T) {
	l := newForwardLab(t)
	session, _, err := l.dialer().Dial(portforward.PortForwardProtocolV1Name)
	l.must(err)
	defer session.Close()
	var data httpstream.Stream
	for _, kind := range []string{corev1.StreamTypeError, corev1.StreamTypeData} {
		headers := http.Header{}
		headers.Set(corev1.StreamType, kind)
		headers.Set(corev1.PortHeader, strconv.Itoa(l.port))
		data, err = session.CreateStream(headers)
		l.must(err)
	}
	_, err = io.WriteString(data, endless)
	l.must(err)
	_, err = data.Read(make([]byte, 1))
	l.must(errors.Join(err, data.Reset()))
	select {
	case <-l.cut:
	case <-time.After(30 * time.Second):
		t.Error("the server still sends")
	}
}

// A plain WebSocket has one connection for each port, so its caller can be told of a reset.
func TestForwardReportsResetToWebSocket(t *testing.T) {
	l := newForwardLab(t)
	for kind, wantReset := range map[string]bool{greetAndReset: true, greetAndClose: false} {
		ws, err := websocket.Dial(fmt.Sprintf("ws://%s%s&%s=%d", l.url.Host, l.url.RequestURI(), corev1.PortHeader, l.port),
			"v4.channel.k8s.io", "http://localhost")
		l.must(err)
		defer ws.Close()
		l.must(errors.Join(ws.SetDeadline(time.Now().Add(30*time.Second)), websocket.Message.Send(ws, []byte("\x00"+kind))))
		channels := map[byte]string{}
		for message := []byte(nil); websocket.Message.Receive(ws, &message) == nil; {
			channels[message[0]] += string(message[1:])
		}
		if !strings.HasSuffix(channels[0], "hello") || strings.Contains(channels[1], "reset") != wantReset {
			t.Errorf("%s: got the data %q and the error %q", kind, channels[0], channels[1])
		}
	}
}

// kubectl ends a session while new connections arrive. It exits only when the agent hangs up.
func TestForwardEndsBesideNewConnections(t *testing.T) {
	l := newForwardLab(t)
	for range 20 {
		session, _, err := l.dialer().Dial(portforward.PortForwardProtocolV1Name)
		l.must(err)
		created := make(chan error, 40)
		for id := range cap(created) {
			go func() {
				_, err := session.CreateStream(http.Header{
					http.CanonicalHeaderKey(corev1.StreamType):                 {corev1.StreamTypeError},
					http.CanonicalHeaderKey(corev1.PortHeader):                 {strconv.Itoa(l.port)},
					http.CanonicalHeaderKey(corev1.PortForwardRequestIDHeader): {strconv.Itoa(id)},
				})
				created <- err
			}()
		}
		l.must(errors.Join(<-created, session.Close()))
		select {
		case <-session.CloseChan():
		case <-time.After(20 * time.Second):
			t.Fatal("the session stays open")
		}
	}
}
