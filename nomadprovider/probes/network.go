package probes

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// Network runs the HTTP, TCP and gRPC probes of one container.
type Network struct {
	// UserAgent is sent with each probe, for example kube-probe/1.35.
	UserAgent string
	// Dial opens a connection from inside the container's network namespace. It should enter that namespace, and then
	// call [Direct].
	Dial Dial
	// Host is the pod's address, for probes that name no host.
	Host string
	// Ports are the container's named ports.
	Ports map[string]int32
}

// Dial opens a connection, like [net.Dialer.DialContext].
type Dial func(ctx context.Context, network, address string) (net.Conn, error)

// Direct opens a connection in the calling thread's network namespace.
func Direct(ctx context.Context, network, address string) (net.Conn, error) {
	d := &net.Dialer{
		FallbackDelay: -1, // no parallel dials: other goroutines would not run in this network namespace
		// Shorten the TIME-WAIT state of closed connections to one second, as the kubelet does
		// (pkg/probe/dialer_others.go).
		Control: func(_, _ string, c syscall.RawConn) error {
			var err error
			return errors.Join(c.Control(func(fd uintptr) {
				linger := &syscall.Linger{Onoff: 1, Linger: 1}
				err = syscall.SetsockoptLinger(socket(fd), syscall.SOL_SOCKET, syscall.SO_LINGER, linger)
			}), err)
		},
	}
	return d.DialContext(ctx, network, address)
}

// Probe makes one attempt of an HTTP, TCP or gRPC probe. It has the signature of a [Prober].
func (n Network) Probe(ctx context.Context, p Probe) (Outcome, string, error) {
	switch {
	case p.HTTPGet != nil:
		return n.get(ctx, p.HTTPGet, p.Timeout())
	case p.TCPSocket != nil:
		return n.connect(ctx, p.TCPSocket, p.Timeout())
	case p.GRPC != nil:
		return n.check(ctx, p.GRPC, p.Timeout())
	}
	return Unknown, "", fmt.Errorf("missing probe handler for container %s", p.Container)
}

// address returns HOST:PORT. It resolves a port name as pkg/probe/util.go (ResolveContainerPort) does.
func (n Network) address(host string, port intstr.IntOrString) (string, error) {
	number := cmp.Or(int(n.Ports[port.StrVal]), port.IntValue())
	if number == 0 && port.Type == intstr.String {
		return "", fmt.Errorf("port %s not found", port.StrVal)
	}
	if number <= 0 || number > 65535 {
		return "", fmt.Errorf("invalid port number: %v", number)
	}
	return net.JoinHostPort(cmp.Or(host, n.Host), strconv.Itoa(number)), nil
}

// get succeeds if the status is between 200 and 399. It follows redirects to the same host. A redirect to another host
// counts as a success with a warning, as in the kubelet (pkg/probe/http/http.go).
func (n Network) get(ctx context.Context, g *corev1.HTTPGetAction, timeout time.Duration) (Outcome, string, error) {
	req, err := n.Request(ctx, g)
	if err != nil {
		return Unknown, "", err
	}
	if _, given := req.Header["User-Agent"]; !given {
		req.Header.Set("User-Agent", n.UserAgent)
	}
	if _, given := req.Header["Accept"]; !given {
		req.Header.Set("Accept", "*/*")
	} else if req.Header.Get("Accept") == "" {
		req.Header.Del("Accept")
	}
	client := &http.Client{Timeout: timeout, CheckRedirect: sameHost, Transport: &http.Transport{
		// As in the kubelet, probes skip certificate checks and proxies. Each probe opens a new connection.
		TLSClientConfig:        &tls.Config{InsecureSkipVerify: true},
		TLSHandshakeTimeout:    10 * time.Second,
		DisableKeepAlives:      true,
		DisableCompression:     true,
		ForceAttemptHTTP2:      true,
		DialContext:            n.Dial,
		MaxResponseHeaderBytes: limits.ResponseBytes,
	}}
	res, err := client.Do(req)
	if err != nil {
		return Failure, err.Error(), nil
	}
	defer res.Body.Close()
	body, err := io.ReadAll(io.LimitReader(res.Body, MaxOutput))
	switch {
	case err != nil:
		return Failure, "", fmt.Errorf("read the response of %s: %w", req.URL, err)
	case res.StatusCode < http.StatusOK || res.StatusCode >= http.StatusBadRequest:
		// Leave the body out of the message, because it may be confidential (kubernetes/kubernetes#99425).
		return Failure, fmt.Sprintf("HTTP probe failed with statuscode: %d", res.StatusCode), nil
	case res.StatusCode >= http.StatusMultipleChoices:
		return Warning, fmt.Sprintf("Probe terminated redirects, Response body: %s", body), nil
	}
	return Success, string(body), nil
}

func sameHost(req *http.Request, via []*http.Request) error {
	if req.URL.Hostname() != via[0].URL.Hostname() {
		return http.ErrUseLastResponse
	}
	if len(via) >= 10 {
		return errors.New("stopped after 10 redirects")
	}
	return nil
}

// Request returns the request of an httpGet probe or hook, as pkg/probe/http/request.go does.
func (n Network) Request(ctx context.Context, g *corev1.HTTPGetAction) (*http.Request, error) {
	u, err := url.Parse(g.Path)
	if err != nil {
		u = &url.URL{Path: g.Path}
	}
	u.Scheme = cmp.Or(strings.ToLower(string(g.Scheme)), "http")
	if u.Host, err = n.address(g.Host, g.Port); err != nil {
		return nil, err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	for _, header := range g.HTTPHeaders {
		req.Header.Add(header.Name, header.Value)
	}
	req.Host = req.Header.Get("Host")
	return req, nil
}

// connect succeeds if the server accepts the connection.
func (n Network) connect(ctx context.Context, t *corev1.TCPSocketAction, limit time.Duration) (Outcome, string, error) {
	addr, err := n.address(t.Host, t.Port)
	if err != nil {
		return Unknown, "", err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	conn, err := n.Dial(ctx, "tcp", addr)
	if err != nil {
		return Failure, err.Error(), nil
	}
	defer conn.Close() // only the connect matters
	if c, ok := conn.(forwarded); ok {
		if err := c.Accepted(ctx); isDialError(err) {
			return Failure, err.Error(), nil
		} else if err != nil {
			return Unknown, "", err
		}
	}
	return Success, "", nil
}

// forwarded is a connection to a proxy, which accepts it before the server does.
type forwarded interface {
	// Accepted waits for the server. If that does not accept, it returns the error of a dial, without wrapping it.
	Accepted(context.Context) error
}

func isDialError(err error) bool {
	_, ok := err.(*net.OpError) // a wrapped one is about another connection
	return ok
}
