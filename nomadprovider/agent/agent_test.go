package agent

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containerd/errdefs"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/yamux"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
)

const name = "default_p_1/web"

// fixture is a fake Docker engine with one container, and an agent.
type fixture struct {
	client.APIClient
	t        *testing.T
	log      *os.File
	dir, run string // the container's directory and the path of its log

	mu    sync.Mutex
	state string

	agent *http.Client
}

func (m *fixture) ContainerInspect(
	_ context.Context, id string, _ client.ContainerInspectOptions,
) (client.ContainerInspectResult, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if id != "c" || m.state == "gone" {
		return client.ContainerInspectResult{}, errdefs.ErrNotFound
	}
	state := &container.State{Running: m.state == "running"}
	return client.ContainerInspectResult{Container: container.InspectResponse{State: state}}, nil
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	m := &fixture{t: t, state: "running"}
	logs, root := podlogs.Dir(t.TempDir()), t.TempDir()
	m.dir = filepath.Join(root, "containers/c")
	m.must(os.MkdirAll(m.dir, 0o755))
	var err error
	m.log, err = os.Create(filepath.Join(m.dir, "c-json.log"))
	m.must(err)
	t.Cleanup(func() { m.log.Close() })
	m.run, err = logs.Begin(name, podlogs.Source{DataRoot: root, ID: "c", Allocation: t.TempDir()})
	m.must(err)

	socket := filepath.Join(t.TempDir(), "s")
	l, err := listen(socket)
	m.must(err)
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error)
	go func() {
		served <- (&Agent{Docker: m, Logs: logs, Version: "v1", Log: hclog.NewNullLogger()}).Serve(ctx, l)
	}()
	t.Cleanup(func() {
		stop()
		m.must(<-served)
	})
	own, other := net.Pipe()
	go func() { _ = Pipe(socket, other, other); other.Close() }()
	session, err := yamux.Client(own, agentapi.SessionConfig())
	m.must(err)
	t.Cleanup(func() { session.Close() })
	dial := func(context.Context, string, string) (net.Conn, error) { return session.Open() }
	m.agent = &http.Client{Transport: &http.Transport{DialContext: dial}}
	return m
}

func (m *fixture) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

// writeLog writes a line to the container's log, like Docker.
func (m *fixture) writeLog(stream, line string) {
	m.t.Helper()
	m.must(json.NewEncoder(m.log).Encode(map[string]string{"log": line + "\n", "stream": stream,
		"time": time.Now().UTC().Format(time.RFC3339Nano)}))
}

func (m *fixture) setState(state string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.state = state
}

func (m *fixture) get(o corev1.PodLogOptions) *http.Response {
	m.t.Helper()
	body, err := json.Marshal(agentapi.LogRequest{Name: name, Previous: o.Previous, Options: o})
	m.must(err)
	resp, err := m.agent.Post("http://agent"+agentapi.LogsPath, "application/json", strings.NewReader(string(body)))
	m.must(err)
	m.t.Cleanup(func() { resp.Body.Close() })
	return resp
}

func (m *fixture) read(o corev1.PodLogOptions) string {
	m.t.Helper()
	data, err := io.ReadAll(m.get(o).Body)
	m.must(err)
	return string(data)
}

func TestVersion(t *testing.T) {
	m := newFixture(t)
	resp, err := m.agent.Get("http://agent" + agentapi.VersionPath)
	m.must(err)
	defer resp.Body.Close()
	var v agentapi.Version
	m.must(json.NewDecoder(resp.Body).Decode(&v))
	if v.Protocol != agentversion.Current || v.Version != "v1" {
		t.Errorf("%+v", v)
	}
}

func TestLog(t *testing.T) {
	m := newFixture(t)
	m.writeLog("stdout", "one")
	m.writeLog("stderr", "two")
	m.writeLog("stdout", "three")
	for _, r := range []struct {
		o    corev1.PodLogOptions
		want string
	}{
		{corev1.PodLogOptions{}, "one\ntwo\nthree\n"},
		{corev1.PodLogOptions{TailLines: new(int64(2))}, "two\nthree\n"},
		{corev1.PodLogOptions{Stream: new(corev1.LogStreamStderr)}, "two\n"},
		{corev1.PodLogOptions{Stream: new(corev1.LogStreamStdout)}, "one\nthree\n"},
		{corev1.PodLogOptions{LimitBytes: new(int64(5))}, "one\nt"},
		{corev1.PodLogOptions{Previous: true}, "the client has no log of this container\n"},
	} {
		if got := m.read(r.o); got != r.want {
			t.Errorf("%+v: %q, want %q", r.o, got, r.want)
		}
	}
}

// A followed log is complete, even if Docker deletes the container.
func TestFollow(t *testing.T) {
	for _, end := range []string{"exited", "gone"} {
		t.Run(end, func(t *testing.T) {
			m := newFixture(t)
			m.writeLog("stdout", "first")
			resp := m.get(corev1.PodLogOptions{Follow: true})
			buf := make([]byte, 6)
			if _, err := io.ReadFull(resp.Body, buf); err != nil || string(buf) != "first\n" {
				t.Fatalf("%q, %v", buf, err)
			}
			var want strings.Builder
			for i := range 1000 {
				m.writeLog("stdout", fmt.Sprint(i))
				fmt.Fprintln(&want, i)
			}
			m.must(podlogs.End(m.run))
			m.writeLog("stdout", "last")
			m.setState(end)
			if end == "gone" {
				m.must(os.RemoveAll(m.dir))
			}
			if rest, err := io.ReadAll(resp.Body); err != nil || string(rest) != want.String()+"last\n" {
				t.Errorf("%q, %v", rest, err)
			}
			if got := m.read(corev1.PodLogOptions{Follow: true, TailLines: new(int64(1))}); got != "last\n" {
				t.Errorf("after the end: %q", got)
			}
		})
	}
}
