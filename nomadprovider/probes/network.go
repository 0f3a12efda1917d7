package probes

import (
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
)

// Network runs HTTP, TCP and gRPC probes. It implements [Prober].
type Network struct {
	agent string
	dial  Dial
	http  *http.Transport
}

// Dial opens a connection, like [net.Dialer.DialContext].
type Dial func(ctx context.Context, network, address string) (net.Conn, error)

// NewNetwork returns a Network with the given user agent, such as kube-probe/1.35. The dial function should connect
// with [Direct].
func NewNetwork(agent string, dial Dial) *Network {
	return &Network{agent: agent, dial: dial, http: &http.Transport{
		// As in the kubelet, probes do not verify certificates, use no proxy, and open a new connection each time.
		TLSClientConfig:     &tls.Config{InsecureSkipVerify: true},
		TLSHandshakeTimeout: 10 * time.Second,
		DisableKeepAlives:   true,
		DisableCompression:  true,
		ForceAttemptHTTP2:   true,
		DialContext:         dial,
	}}
}

// Direct connects to an address from the current network namespace. Closed connections stay in the TIME-WAIT state
// for at most a second (pkg/probe/dialer_others.go).
func Direct(ctx context.Context, network, address string) (net.Conn, error) {
	d := &net.Dialer{
		FallbackDelay: -1, // tries the addresses in sequence, in this goroutine; see package netdial
		Control: func(_, _ string, c syscall.RawConn) error {
			var err error
			return errors.Join(c.Control(func(fd uintptr) {
				err = syscall.SetsockoptLinger(int(fd), syscall.SOL_SOCKET, syscall.SO_LINGER, &syscall.Linger{Onoff: 1, Linger: 1})
			}), err)
		},
	}
	return d.DialContext(ctx, network, address)
}

// Probe implements [Prober].
func (n *Network) Probe(ctx context.Context, p Probe) (Outcome, string, error) {
	a := p.Action
	switch {
	case a.Broken != "":
		return Unknown, "", errors.New(a.Broken)
	case a.HTTP != nil:
		return n.get(ctx, a.HTTP, p.Timeout)
	case a.TCP != nil:
		return n.connect(ctx, a.TCP, p.Timeout)
	case a.GRPC != nil:
		return n.check(ctx, a.GRPC, p.Timeout)
	}
	return Unknown, "", errors.New("missing probe handler")
}

// get succeeds if the status is between 200 and 399. It follows redirects to the same host. A redirect to another host
// is a warning (pkg/probe/http/http.go).
func (n *Network) get(ctx context.Context, h *HTTP, timeout time.Duration) (Outcome, string, error) {
	req, err := n.request(ctx, h)
	if err != nil {
		return Unknown, "", err
	}
	client := &http.Client{Timeout: timeout, Transport: n.http, CheckRedirect: sameHost}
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

// request builds the request as pkg/probe/http/request.go does. It removes an Accept header with an empty value.
func (n *Network) request(ctx context.Context, h *HTTP) (*http.Request, error) {
	u, err := url.Parse(h.Path)
	if err != nil {
		u = &url.URL{Path: h.Path}
	}
	u.Scheme = "http"
	if h.Scheme != "" {
		u.Scheme = strings.ToLower(h.Scheme)
	}
	u.Host = net.JoinHostPort(h.Host, strconv.Itoa(h.Port))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return nil, err
	}
	for _, header := range h.Headers {
		req.Header.Add(header.Name, header.Value)
	}
	if _, given := req.Header["User-Agent"]; !given {
		req.Header.Set("User-Agent", n.agent)
	}
	if _, given := req.Header["Accept"]; !given {
		req.Header.Set("Accept", "*/*")
	} else if req.Header.Get("Accept") == "" {
		req.Header.Del("Accept")
	}
	req.Host = req.Header.Get("Host")
	return req, nil
}

// connect succeeds if the server accepts the connection.
func (n *Network) connect(ctx context.Context, t *TCP, timeout time.Duration) (Outcome, string, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn, err := n.dial(ctx, "tcp", net.JoinHostPort(t.Host, strconv.Itoa(t.Port)))
	if err != nil {
		return Failure, err.Error(), nil
	}
	_ = conn.Close() // only the connect matters
	return Success, "", nil
}
