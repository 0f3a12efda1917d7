package lifecycle

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
)

const allocation = "-11111111-1111-4111-8111-111111111111"

// fixture is a Manager with a fake Node.
type fixture struct {
	*Manager
	t     *testing.T
	begun time.Time
	stop  func()
	// exec has the implementations of commands by their first word.
	exec map[string]func(context.Context) (int, error)

	mu     sync.Mutex
	events []string
	log    []string // the calls of Exec and Signal, each with the seconds since the start
	runs   map[string]podruns.Run
	// ignoresTERM are the containers that end only on SIGKILL.
	ignoresTERM map[string]bool
}

func newFixture(t *testing.T) *fixture {
	b := &fixture{
		t: t, begun: time.Now(), exec: map[string]func(context.Context) (int, error){},
		runs: map[string]podruns.Run{}, ignoresTERM: map[string]bool{},
	}
	b.restart(podruns.Dir(t.TempDir()))
	t.Cleanup(func() { b.stop(); b.Wait() })
	return b
}

// restart replaces the Manager by a new one, as a restart of the agent does.
func (b *fixture) restart(dir podruns.Dir) {
	if b.stop != nil {
		b.stop()
		b.Wait()
	}
	ctx, stop := context.WithCancel(b.t.Context())
	b.stop = stop
	b.Manager = New(ctx, Options{
		Node: b, Runs: dir, HostAddress: "192.0.2.1", Agent: "kube-probe/1.35", Log: hclog.NewNullLogger(),
		Changed: func(string) {}, Probed: func(string, agentapi.Attempt) {},
		Event: func(name string, e agentapi.Event) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.events = append(b.events, strings.TrimSuffix(name, allocation)+": "+e.Reason+" "+e.Message)
		},
	})
	for name, run := range b.runs {
		b.Update(name, run)
	}
}

func (b *fixture) note(format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.log = append(b.log, fmt.Sprintf("%d %s", int(time.Since(b.begun).Seconds()), fmt.Sprintf(format, args...)))
}

func (b *fixture) Exec(ctx context.Context, container string, argv []string, _ int) (int, []byte, error) {
	b.note("%s runs %s", strings.TrimSuffix(container, allocation), argv[0])
	code, err := 0, error(nil)
	if f := b.exec[argv[0]]; f != nil {
		code, err = f(ctx)
	}
	return code, []byte("output"), err
}

func (b *fixture) Network(context.Context, string, bool) (probes.Dial, error) {
	return probes.Direct, nil
}

func (b *fixture) Signal(_ context.Context, container, signal string) error {
	b.note("%s %s", strings.TrimSuffix(container, allocation), signal)
	if signal == "SIGKILL" || !b.ignoresTERM[container] {
		b.end(container)
	}
	return nil
}

func (b *fixture) start(task string, c podspec.Container) (name string) {
	c.Name = task
	spec, err := json.Marshal(c)
	if err != nil {
		b.t.Fatal(err)
	}
	name = task + allocation
	run := podruns.Run{Lifecycle: spec, Address: "192.0.2.2"}
	run.Start("id", 0, time.Now())
	b.mu.Lock()
	b.runs[name] = run
	b.mu.Unlock()
	b.Update(name, run)
	return name
}

func (b *fixture) end(name string) {
	b.mu.Lock()
	run := b.runs[name]
	run.End("", time.Now())
	b.runs[name] = run
	b.mu.Unlock()
	b.Update(name, run)
}

// expect compares the calls of Exec and Signal, and the events, since the last call of expect.
func (b *fixture) expect(log []string, events ...string) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.log, log) {
		b.t.Errorf("calls:\n  %s\nwant:\n  %s", strings.Join(b.log, "\n  "), strings.Join(log, "\n  "))
	}
	if !slices.Equal(b.events, events) {
		b.t.Errorf("events %q, want %q", b.events, events)
	}
	b.log, b.events = nil, nil
}

// expectInAnyOrder is [fixture.expect] for calls that happen at the same time. log must be sorted.
func (b *fixture) expectInAnyOrder(log ...string) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	slices.Sort(b.log)
	b.mu.Unlock()
	b.expect(log)
}

func command(argv ...string) *corev1.LifecycleHandler {
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: argv}}
}

func probe(argv string, failures int32) *corev1.Probe {
	return &corev1.Probe{ProbeHandler: corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{argv}}},
		FailureThreshold: failures}
}

// code returns a command that ends with the exit code n after some time.
func code(n int, after time.Duration) func(context.Context) (int, error) {
	return func(ctx context.Context) (int, error) {
		select {
		case <-time.After(after):
			return n, nil
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// Probes start after the postStart hook has ended.
func TestPostStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.exec["warm"] = code(0, 5*time.Second)
		name := b.start("web", podspec.Container{PostStart: command("warm"), Readiness: probe("ready", 1), Grace: 30})
		synctest.Wait()
		if s := b.State(name); !s.Starting || s.Ready {
			t.Errorf("%+v", s)
		}
		b.expect([]string{"0 web runs warm"})
		time.Sleep(5 * time.Second)
		b.expect([]string{"5 web runs ready"})
		if s := b.State(name); s != (agentapi.State{Passed: true, Ready: true}) {
			t.Errorf("%+v", s)
		}
		// After a restart of the agent, the hook does not run again, and the schedule of the probe continues.
		b.restart(b.Runs)
		if s := b.State(name); s != (agentapi.State{Passed: true, Ready: true}) {
			t.Errorf("after a restart: %+v", s)
		}
		time.Sleep(5 * time.Second)
		b.expect([]string{"10 web runs ready"})
	})
}

func TestPostStartFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.exec["warm"] = code(3, 0)
		name := b.start("web", podspec.Container{PostStart: command("warm"), PreStop: command("bye"), Grace: 30})
		b.expect([]string{"0 web runs warm", "0 web runs bye", "0 web SIGTERM"},
			"web: FailedPostStartHook PostStartHook failed: container web is stopped")
		if s := b.State(name); s.Starting {
			t.Errorf("%+v", s)
		}
	})
}

// The other probes start after the startup probe has succeeded. A failed liveness probe stops the container.
func TestProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		var up, alive atomic.Bool
		alive.Store(true)
		answer := func(ok *atomic.Bool) func(context.Context) (int, error) {
			return func(context.Context) (int, error) {
				if ok.Load() {
					return 0, nil
				}
				return 1, nil
			}
		}
		b.exec["up"], b.exec["alive"] = answer(&up), answer(&alive)
		short := probe("alive", 2)
		short.TerminationGracePeriodSeconds = new(int64(4))
		name := b.start("web", podspec.Container{Startup: probe("up", 30), Liveness: short, Grace: 30, Restarts: true})
		b.ignoresTERM[name] = true
		b.expect([]string{"0 web runs up"}, "web: Unhealthy Startup probe failed: output")
		if b.State(name).Passed {
			t.Error("the startup probe passed too early")
		}
		up.Store(true)
		time.Sleep(10 * time.Second)
		b.expect([]string{"10 web runs up", "10 web runs alive"})
		if !b.State(name).Passed {
			t.Error("the startup probe has not passed")
		}
		alive.Store(false)
		time.Sleep(10 * time.Second)
		b.expect([]string{"20 web runs alive"}, "web: Unhealthy Liveness probe failed: output")
		time.Sleep(20 * time.Second)
		b.expect([]string{"30 web runs alive", "30 web SIGTERM", "34 web SIGKILL"},
			"web: Unhealthy Liveness probe failed: output",
			"web: Killing Container web failed liveness probe, will be restarted")
	})
}

// A failed startup probe stops the container. A probe fails if its command times out.
func TestStartupFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.exec["up"] = code(0, time.Minute)
		b.start("web", podspec.Container{Startup: probe("up", 1), Grace: 30})
		time.Sleep(2 * time.Second)
		b.expect([]string{"0 web runs up", "1 web SIGTERM"},
			`web: Unhealthy Startup probe failed: command timed out: "up" timed out after 1s`,
			"web: Killing Container web failed startup probe")
	})
}

// The main containers stop first, then the sidecars in reverse order, all of them by the deadline.
func TestStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.exec["drain"] = code(0, 3*time.Second)
		b.start("one", podspec.Container{Sidecar: 1, Grace: 30})
		b.ignoresTERM[b.start("two", podspec.Container{Sidecar: 2, Grace: 30, StopSignal: "SIGINT"})] = true
		b.start("web", podspec.Container{PreStop: command("drain"), Grace: 30})
		b.start("plain", podspec.Container{Grace: 30, Liveness: probe("alive", 1)})
		b.expect([]string{"0 plain runs alive"})
		done := make(chan struct{})
		go func() { b.Stop(strings.TrimPrefix(allocation, "-"), time.Now().Add(20*time.Second)); close(done) }()
		b.expectInAnyOrder("0 plain SIGTERM", "0 web runs drain")
		time.Sleep(4 * time.Second)
		b.expect([]string{"3 web SIGTERM", "3 two SIGINT"})
		// A second call sets an earlier deadline.
		go b.Stop(strings.TrimPrefix(allocation, "-"), b.begun.Add(10*time.Second))
		<-done
		b.expectInAnyOrder("10 one SIGTERM", "10 two SIGKILL") // at the deadline, a sidecar no longer waits
	})
}

// A preStop hook that exceeds the grace period does not prevent the stop. A failed hook is reported in an event.
func TestPreStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		b.exec["long"], b.exec["bad"] = code(0, time.Hour), code(1, 0)
		b.start("long", podspec.Container{PreStop: command("long"), Grace: 5})
		b.Stop(strings.TrimPrefix(allocation, "-"), time.Now().Add(5*time.Second))
		b.expect([]string{"0 long runs long", "5 long SIGTERM"})
		b.start("bad", podspec.Container{PreStop: command("bad"), Grace: 5})
		b.Stop(strings.TrimPrefix(allocation, "-"), time.Now().Add(5*time.Second))
		b.expect([]string{"5 bad runs bad", "5 bad SIGTERM"}, "bad: FailedPreStopHook PreStopHook failed: container bad")
	})
}

// While Nomad stops a container, only its readiness probe runs.
func TestStopping(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newFixture(t)
		name := b.start("web", podspec.Container{Liveness: probe("alive", 1), Readiness: probe("ready", 1), Grace: 30})
		synctest.Wait()
		b.mu.Lock()
		b.log = nil
		b.mu.Unlock()
		b.Stopping(name)
		time.Sleep(10 * time.Second)
		b.expect([]string{"10 web runs ready"})
	})
}

func TestHTTPHook(t *testing.T) {
	var got *http.Request
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got = r
		http.Error(w, strings.Repeat("x", 100<<10), http.StatusTeapot)
	})
	b := &fixture{t: t}
	for _, server := range []*httptest.Server{httptest.NewServer(handler), httptest.NewTLSServer(handler)} {
		host, port, err := net.SplitHostPort(server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		n, err := strconv.Atoi(port)
		if err != nil {
			t.Fatal(err)
		}
		c := &container{Manager: &Manager{Options: Options{Node: b}}, ctx: t.Context(), address: host,
			Container: podspec.Container{Ports: map[string]int32{"web": int32(n)}}}
		scheme, _, _ := strings.Cut(server.URL, ":")
		h := &corev1.LifecycleHandler{HTTPGet: &corev1.HTTPGetAction{
			Path: "/echo?msg=a", Port: intstr.FromString("web"), Scheme: corev1.URIScheme(strings.ToUpper(scheme)),
			HTTPHeaders: []corev1.HTTPHeader{{Name: "Host", Value: "example.com"}, {Name: "X-Hook", Value: "1"},
				{Name: "X-Hook", Value: "2"}},
		}}
		got = nil
		if err := c.hook(t.Context(), h); err != nil || got == nil {
			t.Fatalf("%s: %v", scheme, err)
		}
		if got.RequestURI != "/echo?msg=a" || got.Host != "example.com" || len(got.Header.Values("X-Hook")) != 2 {
			t.Errorf("%s: the server got %+v", scheme, got)
		}
		server.Close()
		if err := c.hook(t.Context(), h); err == nil {
			t.Errorf("%s: no error without a server", scheme)
		}
		h.HTTPGet.Port = intstr.FromString("none")
		if err := c.hook(t.Context(), h); err == nil || !strings.Contains(err.Error(), "port none not found") {
			t.Errorf("%v", err)
		}
	}
	if err := (&container{}).hook(t.Context(), &corev1.LifecycleHandler{}); err == nil ||
		errors.Is(err, context.Canceled) {
		t.Errorf("without a handler: %v", err)
	}
}
