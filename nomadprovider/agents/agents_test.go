package agents

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agent"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
)

// asAgent is the environment variable that makes the test program run as the agent.
const asAgent = "TEST_AS_AGENT"

func TestMain(m *testing.M) {
	if os.Getenv(asAgent) == "" {
		os.Exit(m.Run())
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	err := error(nil)
	if len(os.Args) > 1 && os.Args[1] == "pipe" {
		err = agent.Pipe(agentapi.Socket(), os.Stdin, os.Stdout)
	} else {
		err = agent.Run(ctx, "test", hclog.Default())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// failMeta fails the first three writes of client metadata.
type failMeta struct{ writes atomic.Int32 }

func (f *failMeta) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.URL.Path == "/v1/client/metadata" && f.writes.Add(1) <= 3 {
		return nil, errors.New("injected failure")
	}
	return http.DefaultTransport.RoundTrip(r)
}

// This test connects to a real agent through a real Nomad.
func TestAgents(t *testing.T) {
	need.Machine(t)
	nomad := nomadtest.Start(t, "")
	if _, err := nomad.Client.Namespaces().Register(&api.Namespace{Name: agentapi.Namespace}, nil); err != nil {
		t.Fatal(err)
	}
	job := &api.Job{
		ID: new(agentapi.Job), Namespace: new(agentapi.Namespace), Type: new(api.JobTypeSystem), Datacenters: []string{"*"},
		TaskGroups: []*api.TaskGroup{{
			Name: new("agent"),
			RestartPolicy: &api.RestartPolicy{Attempts: new(10), Interval: new(15 * time.Second), Delay: new(time.Second),
				Mode: new("delay")},
			Tasks: []*api.Task{{
				Name: agentapi.Task, Driver: "raw_exec", Config: map[string]any{"command": os.Args[0]},
				Env:       map[string]string{asAgent: "1"},
				Resources: &api.Resources{CPU: new(50), MemoryMB: new(64)},
			}},
		}},
	}
	w := &api.WriteOptions{Namespace: agentapi.Namespace}
	if _, _, err := nomad.Client.Jobs().Register(job, w); err != nil {
		t.Fatal(err)
	}
	log := hclog.New(&hclog.LoggerOptions{Output: t.Output(), Level: hclog.Debug})
	clients := nomadclients.New(nomad.Client, log, clock.RealClock{})
	// The first writes of the client's metadata fail.
	late := &lateReport{next: &failMeta{}}
	flaky, err := api.NewClient(&api.Config{Address: nomad.Address, HttpClient: &http.Client{Transport: late}})
	if err != nil {
		t.Fatal(err)
	}
	a := New(flaky, config.Nomad{Address: nomad.Address}, clients, log)
	a.Changed = func(types.UID) {}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go clients.Run(ctx)
	go func() { a.Run(ctx); close(ended) }()
	t.Cleanup(func() {
		stop()
		<-ended
	})
	marked := func(want string) func() bool {
		return func() bool {
			list := clients.List()
			return len(list) == 1 && list[0].Agent == want
		}
	}
	nomadtest.Eventually(t, 60*time.Second, "the client has the agent's version",
		marked(strconv.Itoa(agentversion.Current)))
	client := clients.List()[0].ID

	// Create a log for the agent to read.
	name, allocation, root := "default_agents-test_1/c", t.TempDir(), t.TempDir()
	dir := filepath.Join(root, "containers", "c")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "c-json.log"),
		[]byte(`{"log":"hello\n","stream":"stdout","time":"2026-12-18T10:00:00Z"}`+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := podlogs.System.Begin(name, podlogs.Source{DataRoot: root, ID: "c", Allocation: allocation}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = os.RemoveAll(allocation)
		if err := podlogs.System.Clean(); err != nil {
			t.Error(err)
		}
	})
	read := func() {
		t.Helper()
		r, err := a.Log(t.Context(), client, agentapi.LogRequest{Name: name, Options: corev1.PodLogOptions{}})
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if data, err := io.ReadAll(r); err != nil || string(data) != "hello\n" {
			t.Errorf("%q, %v", data, err)
		}
	}
	read()

	// Requests wait while the agent restarts.
	q := &api.QueryOptions{Namespace: agentapi.Namespace}
	allocs, _, err := nomad.Client.Jobs().Allocations(agentapi.Job, false, q)
	if err != nil || len(allocs) != 1 {
		t.Fatalf("the agent has %d allocations (error: %v)", len(allocs), err)
	}
	running := &api.Allocation{ID: allocs[0].ID}
	for _, staysPending := range []bool{false, true} {
		before, _ := a.connection(client)
		late.arrived.Store(staysPending)
		if err := nomad.Client.Allocations().Signal(running, q, agentapi.Task, "SIGKILL"); err != nil {
			t.Fatal("kill the agent:", err)
		}
		nomadtest.Eventually(t, 20*time.Second, "the connection has ended",
			func() bool { c, _ := a.connection(client); return c != before })
		read()
	}

	if _, err := a.Log(t.Context(), client, agentapi.LogRequest{Name: "default_nothing_1/c"}); err == nil ||
		!strings.Contains(err.Error(), "no log") {
		t.Errorf("missing log: %v", err)
	}
	if _, _, err := nomad.Client.Jobs().Deregister(agentapi.Job, false, w); err != nil {
		t.Fatal(err)
	}
	nomadtest.Eventually(t, 30*time.Second, "the client has no agent", marked(""))

	// The states of a client remain without an agent, until Nomad no longer has the client.
	known := func(client string) bool { _, known := a.Runs(client, nil); return known }
	nomadtest.Eventually(t, 30*time.Second, "Nomad has deleted the agent's allocations", func() bool {
		err := nomad.Client.System().GarbageCollect()
		list, _, listErr := nomad.Client.Allocations().List(&api.QueryOptions{Namespace: agentapi.Namespace})
		return err == nil && listErr == nil && len(list) == 0
	})
	time.Sleep(2 * retryPause) // until Run has the empty list
	a.mu.Lock()
	a.runs["purged"] = map[string]agentapi.Run{}
	a.notifyLocked()
	a.mu.Unlock()
	nomadtest.Eventually(t, 5*time.Second, "the purged client is forgotten", func() bool { return !known("purged") })
	a.handle("purged", agentapi.Change{Container: "late", Run: &agentapi.Run{}})
	if !known(client) || known("purged") {
		t.Errorf("known: the client %v, the purged client %v", known(client), known("purged"))
	}
}

// The parameters of a request cannot select another pod or the host network.
func TestForwardedQuery(t *testing.T) {
	var got string
	srv := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got = r.URL.String() + r.Header.Get("Authorization")
	}))
	defer srv.Close()
	a := New(nil, config.Nomad{}, nil, hclog.NewNullLogger())
	a.connections["c"] = &connection{http: clientOf(srv)}
	r := httptest.NewRequest(http.MethodPost, "/portForward/ns/p?host=true&allocation=other&ports=80", nil)
	r.Header.Set("Authorization", "Bearer secret")
	a.PortForward(httptest.NewRecorder(), r, Pod{Client: "c", Allocation: "a"}, "p", "1")
	if want := "/portForward?allocation=a&host=false&name=p&ports=80&uid=1"; got != want {
		t.Errorf("forwarded\n  %s\nwant\n  %s", got, want)
	}
}

// nomad-kubelet calls a route from the first release on that has it. A 404 of such an agent is an error.
func TestPreviousProtocol(t *testing.T) {
	srv := httptest.NewServer(http.NotFoundHandler())
	defer srv.Close()
	a, ctx, pod := New(nil, config.Nomad{}, nil, hclog.NewNullLogger()), t.Context(), Pod{Client: "c"}
	errorOf := func(_ any, err error) error { return err }
	for protocol := 2; protocol <= agentversion.Current; protocol++ {
		a.connections["c"] = &connection{http: clientOf(srv), version: agentapi.Version{Protocol: protocol}}
		for since, results := range map[int][]error{
			3: {a.SetDeadline(ctx, pod, podtime.Deadline{})},
			4: {errorOf(a.Disks(ctx, "c", false)), a.SetExitCode(ctx, "c", agentapi.ExitCode{})},
			5: {
				a.Unmount(ctx, "c", ""), errorOf(a.MeasureClaims(ctx, "c", agentapi.ClaimsRequest{})),
				errorOf(a.RemoveImages(ctx, "c", agentapi.FileSystem{})),
			},
			6: {a.KillStray(ctx, "c", ""), a.KeepReservation(ctx, pod, heldclaims.Record{})},
		} {
			for i, err := range results {
				if (err != nil) != (protocol >= since) {
					t.Errorf("protocol %d, call %d of protocol %d: got error %v", protocol, i, since, err)
				}
			}
		}
		if err := a.MakeSizedVolume(ctx, "c", "v", 1); strings.Contains(err.Error(), "too old") != (protocol < 5) {
			t.Errorf("protocol %d, a volume with a size: got error %v", protocol, err)
		}
	}
}

// clientOf returns a client that sends all requests to the server.
func clientOf(srv *httptest.Server) *http.Client {
	dial := func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("tcp", srv.Listener.Addr().String())
	}
	return &http.Client{Transport: &http.Transport{DialContext: dial}}
}

// Agents take the time that is left, and those of earlier releases the deadline.
func TestDeadlinesAreSentInBothForms(t *testing.T) {
	deadline, requests := time.Now().Add(time.Hour), 0
	srv := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		var sent podtime.Deadline
		if r.URL.Path == agentapi.StopPath {
			ms, _ := strconv.ParseInt(r.URL.Query().Get(agentapi.DeadlineParam), 10, 64)
			sent.Stop = time.UnixMilli(ms)
		} else if err := json.NewDecoder(r.Body).Decode(&sent); err != nil {
			t.Error(err)
		}
		left, err := podtime.Left(r.URL.Query(), time.Time{})
		if requests++; err != nil || left < 59*time.Minute || left > time.Hour || sent.Stop.Unix() != deadline.Unix() {
			t.Errorf("%s: got %s and %s, want an hour and %s (error: %v)", r.URL, left, sent.Stop, deadline, err)
		}
	}))
	a := New(nil, config.Nomad{}, nil, hclog.NewNullLogger())
	a.connections["c"] = &connection{http: clientOf(srv), version: agentapi.Version{Protocol: agentapi.Protocol}}
	err := errors.Join(a.Stop(t.Context(), Pod{Client: "c"}, deadline),
		a.SetDeadline(t.Context(), Pod{Client: "c"}, podtime.Deadline{Stop: deadline}))
	if srv.Close(); err != nil || requests != 2 {
		t.Errorf("got %d requests, want 2 (error: %v)", requests, err)
	}
}
