package probes

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

type handler = corev1.ProbeHandler

var local = Network{UserAgent: "kube-probe/1.35", Dial: Direct, Host: "127.0.0.1", Ports: map[string]int32{"web": 81}}

// try makes one attempt with the default timeout of one second.
func try(t *testing.T, h handler) (Outcome, string) {
	t.Helper()
	outcome, output, err := local.Probe(t.Context(), Probe{Probe: corev1.Probe{ProbeHandler: h}})
	if err != nil {
		t.Fatal(err)
	}
	return outcome, output
}

func address(t *testing.T, s *httptest.Server) (host string, port intstr.IntOrString) {
	t.Helper()
	u, err := url.Parse(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	return u.Hostname(), intstr.Parse(u.Port())
}

func TestHTTP(t *testing.T) {
	mux := http.NewServeMux()
	mux.HandleFunc("/status/{code}", func(w http.ResponseWriter, r *http.Request) {
		code, _ := strconv.Atoi(r.PathValue("code"))
		w.WriteHeader(code)
		fmt.Fprint(w, "body")
	})
	mux.HandleFunc("/to", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, r.URL.Query().Get("url"), http.StatusFound)
	})
	mux.HandleFunc("/slow", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	mux.HandleFunc("/long", func(w http.ResponseWriter,
		_ *http.Request) {
		fmt.Fprint(w, strings.Repeat("x", 3*MaxOutput))
	})
	plain, secure := httptest.NewServer(mux), httptest.NewTLSServer(mux)
	defer plain.Close()
	defer secure.Close()
	for name, c := range map[string]struct {
		path   string
		secure bool
		want   Outcome
		output string // beginning
	}{
		"200":                  {"/status/200", false, Success, "body"},
		"399":                  {"/status/399", false, Warning, "Probe terminated redirects, Response body: body"},
		"400":                  {"/status/400", false, Failure, "HTTP probe failed with statuscode: 400"},
		"500":                  {"/status/500", false, Failure, "HTTP probe failed with statuscode: 500"},
		"any certificate":      {"/status/200", true, Success, "body"},
		"redirect":             {"/to?url=/status/200", false, Success, "body"},
		"redirect to failure":  {"/to?url=/status/404", false, Failure, "HTTP probe failed with statuscode: 404"},
		"redirect elsewhere":   {"/to?url=http://192.0.2.1/", false, Warning, "Probe terminated redirects, Response body:"},
		"redirect in a circle": {"/to?url=/to%3Furl=/", false, Failure, "HTTP probe failed with statuscode: 404"},
		"no answer":            {"/slow", false, Failure, "Get "},
		"long":                 {"/long", false, Success, strings.Repeat("x", MaxOutput)},
		"not a path":           {"%zz", false, Failure, ""},
	} {
		t.Run(name, func(t *testing.T) {
			h := &corev1.HTTPGetAction{Path: c.path}
			h.Host, h.Port = address(t, plain)
			if c.secure {
				h.Scheme = "HTTPS"
				h.Host, h.Port = address(t, secure)
			}
			got, output := try(t, handler{HTTPGet: h})
			if got != c.want || !strings.HasPrefix(output, c.output) || len(output) > MaxOutput {
				t.Errorf("%s, %.200q", got, output)
			}
		})
	}
	t.Run("no server", func(t *testing.T) {
		closed := httptest.NewServer(mux)
		h := &corev1.HTTPGetAction{}
		h.Host, h.Port = address(t, closed)
		closed.Close()
		if got, output := try(t, handler{HTTPGet: h}); got != Failure ||
			!strings.Contains(output, "connection refused") {
			t.Errorf("%s, %q", got, output)
		}
	})
}

func TestHTTPHeaders(t *testing.T) {
	var host string
	var got http.Header
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got, host = r.Header,
			r.Host
	}))
	defer s.Close()
	h := &corev1.HTTPGetAction{Path: "/"}
	h.Host, h.Port = address(t, s)
	get := func(headers ...corev1.HTTPHeader) {
		t.Helper()
		h.HTTPHeaders = headers
		if outcome, output := try(t, handler{HTTPGet: h}); outcome != Success {
			t.Fatal(output)
		}
	}
	get()
	if len(got) != 3 || got.Get("User-Agent") != "kube-probe/1.35" || got.Get("Accept") != "*/*" ||
		got.Get("Connection") != "close" ||
		host != net.JoinHostPort(h.Host, h.Port.String()) {
		t.Errorf("%v, host %s", got, host)
	}
	get([]corev1.HTTPHeader{
		{Name: "host", Value: "example.org"}, {Name: "X-A", Value: "1"}, {Name: "x-a", Value: "2"},
		{Name: "User-Agent", Value: "me"}, {Name: "Accept"},
	}...)
	if host != "example.org" || fmt.Sprint(got["X-A"]) != "[1 2]" || got.Get("User-Agent") != "me" {
		t.Errorf("%v, host %s", got, host)
	}
	if _, ok := got["Accept"]; ok {
		t.Errorf("the empty Accept header was sent: %v", got)
	}
}

func TestTCP(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	tcp := &corev1.TCPSocketAction{Port: intstr.FromInt(l.Addr().(*net.TCPAddr).Port)}
	if got, output := try(t, handler{TCPSocket: tcp}); got != Success || output != "" {
		t.Errorf("%s, %q", got, output)
	}
	l.Close()
	if got, output := try(t, handler{TCPSocket: tcp}); got != Failure ||
		!strings.Contains(output, "connection refused") {
		t.Errorf("%s, %q", got, output)
	}
}

func TestGRPC(t *testing.T) {
	serve := func(s *grpc.Server) int {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		go func() { _ = s.Serve(l) }() // ends with Stop
		t.Cleanup(s.Stop)
		return l.Addr().(*net.TCPAddr).Port
	}
	s, hs := grpc.NewServer(), health.NewServer()
	healthpb.RegisterHealthServer(s, hs)
	hs.SetServingStatus("up", healthpb.HealthCheckResponse_SERVING)
	hs.SetServingStatus("down", healthpb.HealthCheckResponse_NOT_SERVING)
	healthy, noHealth := serve(s), serve(grpc.NewServer())
	l, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	silent := l.Addr().(*net.TCPAddr).Port
	for name, c := range map[string]struct {
		to      int
		service string
		want    Outcome
		output  string
	}{
		"server":      {healthy, "", Success, "service healthy"},
		"service":     {healthy, "up", Success, "service healthy"},
		"not serving": {healthy, "down", Failure, `service unhealthy (responded with "NOT_SERVING")`},
		"unknown":     {healthy, "none", Failure, "error: health rpc probe failed: rpc error: code = NotFound"},
		"no health":   {noHealth, "", Failure, "error: this server does not implement the grpc health protocol"},
		"no response": {silent, "", Failure, "timeout: failed to connect service \"127.0.0.1:"},
		"no server": {1, "", Failure,
			"timeout: failed to connect service \"127.0.0.1:1\" within 1s"},
	} {
		t.Run(name, func(t *testing.T) {
			to := corev1.GRPCAction{Port: int32(c.to), Service: &c.service}
			if got, output := try(t, handler{GRPC: &to}); got != c.want ||
				!strings.HasPrefix(output, c.output) {
				t.Errorf("%s, %q", got, output)
			}
		})
	}
}

func TestPorts(t *testing.T) {
	for port, want := range map[string]string{
		"99": "127.0.0.1:99", "web": "127.0.0.1:81", "none": "port none not found", "70000": "invalid port number: 70000",
	} {
		got, err := local.address("", intstr.FromString(port))
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("port %s: got %q, want %q", port, got, want)
		}
	}
}

func TestBroken(t *testing.T) {
	for _, h := range []handler{{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromString("none")}}, {}} {
		outcome, _, err := local.Probe(t.Context(), Probe{Probe: corev1.Probe{ProbeHandler: h}})
		if outcome != Unknown || err == nil {
			t.Errorf("%s, %v", outcome, err)
		}
	}
}

// All kinds of probes use the given Dial function.
func TestDial(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Host) }))
	defer s.Close()
	var dialed []string
	n := Network{Host: "10.9.9.9", Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		dialed = append(dialed, address)
		return Direct(ctx, network, s.Listener.Addr().String())
	}}
	for name, h := range map[string]handler{
		"http": {HTTPGet: &corev1.HTTPGetAction{Port: intstr.FromInt(80)}},
		"tcp":  {TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt(80)}},
		"grpc": {GRPC: &corev1.GRPCAction{Port: 80}},
	} {
		dialed = nil
		outcome, output, err := n.Probe(t.Context(), Probe{Probe: corev1.Probe{ProbeHandler: h}})
		// The server does not support gRPC.
		if len(dialed) == 0 || dialed[0] != "10.9.9.9:80" || err != nil || name != "grpc" && outcome != Success {
			t.Errorf("%s: %s %q %v, dialed %q", name, outcome, output, err, dialed)
		}
		if name == "http" && output != "10.9.9.9:80" {
			t.Errorf("the Host header is %s", output)
		}
	}
}
