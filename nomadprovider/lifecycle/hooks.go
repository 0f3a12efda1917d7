package lifecycle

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
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
)

// maxHookBody is how many bytes of a response a hook reads. Reading lets the server finish the response.
const maxHookBody = 10 << 10

// get sends the request of an httpGet hook. Like the kubelet (pkg/kubelet/lifecycle/handlers.go), it does not verify
// certificates and accepts any status.
func (c *container) get(ctx context.Context, g *corev1.HTTPGetAction) error {
	port, err := c.port(g.Port)
	if err != nil {
		return err
	}
	u, err := url.Parse(g.Path)
	if err != nil { // as in the kubelet
		u = &url.URL{Path: g.Path}
	}
	u.Scheme = cmp.Or(strings.ToLower(string(g.Scheme)), "http")
	u.Host = net.JoinHostPort(cmp.Or(g.Host, c.address), strconv.Itoa(port))
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, u.String(), nil)
	if err != nil {
		return err
	}
	for _, h := range g.HTTPHeaders {
		req.Header.Add(h.Name, h.Value)
	}
	req.Host = req.Header.Get("Host")
	dial, err := c.dial()
	if err != nil {
		return err
	}
	client := &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true, DialContext: dial,
	}}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.CopyN(io.Discard, resp.Body, maxHookBody)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return err
}

// dial returns a function that connects from the container's network.
func (c *container) dial() (probes.Dial, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var err error
	if c.network == nil {
		c.network, err = c.Node.Network(c.ctx, c.name, c.HostNetwork)
	}
	return c.network, err
}

// prober implements [probes.Prober] for a container.
type prober struct{ *container }

// Probe implements [probes.Prober].
func (c prober) Probe(ctx context.Context, p probes.Probe) (probes.Outcome, string, error) {
	if p.Action.Exec == nil {
		dial, err := c.dial()
		if err != nil {
			return probes.Unknown, "", err
		}
		return probes.NewNetwork(c.Agent, dial).Probe(ctx, p)
	}
	limited, cancel := context.WithTimeout(ctx, p.Timeout)
	defer cancel()
	code, output, err := c.Node.Exec(limited, c.name, p.Action.Exec, probes.MaxOutput)
	switch {
	case err != nil && ctx.Err() == nil && errors.Is(limited.Err(), context.DeadlineExceeded):
		command := strings.Join(p.Action.Exec, " ")
		return probes.Failure, fmt.Sprintf("command timed out: %q timed out after %s", command, p.Timeout), nil
	case err != nil:
		return probes.Unknown, "", err
	case code != 0:
		return probes.Failure, string(output), nil
	}
	return probes.Success, string(output), nil
}

// spec converts a probe. It sets the defaults (pkg/apis/core/v1/defaults.go), resolves port names, and uses the pod's
// address if the probe has no host.
func (c *container) spec(kind probes.Kind, p *corev1.Probe) probes.Probe {
	return probes.Probe{
		Container:        c.Name,
		Kind:             kind,
		InitialDelay:     seconds(p.InitialDelaySeconds, 0),
		Period:           seconds(p.PeriodSeconds, 10),
		Timeout:          seconds(p.TimeoutSeconds, 1),
		SuccessThreshold: int(max(p.SuccessThreshold, 1)),
		FailureThreshold: count(p.FailureThreshold, 3),
		Action:           c.action(&p.ProbeHandler),
	}
}

func seconds(n, fallback int32) time.Duration {
	return time.Duration(count(n, int(fallback))) * time.Second
}

func count(n int32, fallback int) int {
	if n <= 0 {
		return fallback
	}
	return int(n)
}

func (c *container) action(h *corev1.ProbeHandler) (a probes.Action) {
	var err error
	switch {
	case h.Exec != nil:
		a.Exec = h.Exec.Command
	case h.HTTPGet != nil:
		a.HTTP = &probes.HTTP{Scheme: string(h.HTTPGet.Scheme), Host: cmp.Or(h.HTTPGet.Host, c.address), Path: h.HTTPGet.Path}
		for _, header := range h.HTTPGet.HTTPHeaders {
			a.HTTP.Headers = append(a.HTTP.Headers, probes.Header{Name: header.Name, Value: header.Value})
		}
		a.HTTP.Port, err = c.port(h.HTTPGet.Port)
	case h.TCPSocket != nil:
		a.TCP = &probes.TCP{Host: cmp.Or(h.TCPSocket.Host, c.address)}
		a.TCP.Port, err = c.port(h.TCPSocket.Port)
	case h.GRPC != nil:
		a.GRPC = &probes.GRPC{Host: c.address, Port: int(h.GRPC.Port)}
		if h.GRPC.Service != nil {
			a.GRPC.Service = *h.GRPC.Service
		}
	default:
		err = fmt.Errorf("missing probe handler for container %s", c.Name)
	}
	if err != nil {
		return probes.Action{Broken: err.Error()}
	}
	return a
}

// port resolves a port number or name, as pkg/probe/util.go (ResolveContainerPort) does.
func (c *container) port(p intstr.IntOrString) (int, error) {
	n := p.IntValue()
	if p.Type == intstr.String {
		if n = int(c.Ports[p.StrVal]); n == 0 {
			var err error
			if n, err = strconv.Atoi(p.StrVal); err != nil {
				return 0, fmt.Errorf("port %s not found", p.StrVal)
			}
		}
	}
	if n <= 0 || n > 65535 {
		return 0, fmt.Errorf("invalid port number: %v", n)
	}
	return n, nil
}
