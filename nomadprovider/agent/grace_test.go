package agent

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/lifecycle"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/podspec"
)

// stubbornPod is an agent with one container, which has a preStop hook and ignores SIGTERM. The clock of the client is
// that of package synctest, and that of nomad-kubelet differs by skew.
type stubbornPod struct {
	lifecycle.Node
	t     *testing.T
	runs  *runs
	stop  context.CancelFunc
	begun time.Time
	skew  time.Duration

	mu    sync.Mutex
	calls []string
}

var stubbornName = agentapi.ContainerName(alloc, "web")

func newStubbornPod(t *testing.T, skew time.Duration) *stubbornPod {
	p, dir, allocations := &stubbornPod{t: t, begun: time.Now(), skew: skew}, podruns.Dir(t.TempDir()), t.TempDir()
	run := podruns.Run{Allocation: filepath.Join(allocations, alloc), DockerImage: "image"}
	run.Lifecycle, _ = json.Marshal(podspec.Container{ // the type always marshals
		Name: "web", PreStop: &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: []string{"hook"}}},
	})
	run.Start("1", 0, p.begun)
	if err := os.Mkdir(run.Allocation, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := dir.Write(stubbornName, run); err != nil {
		t.Fatal(err)
	}
	p.startAgent(dir, allocations)
	t.Cleanup(func() { p.stop(); p.runs.Lifecycle.Wait() })
	return p
}

func (p *stubbornPod) startAgent(dir podruns.Dir, allocations string) {
	r := newRuns(dir, allocations, &eventEngine{}, hclog.NewNullLogger())
	r.ctx, p.stop = context.WithCancel(p.t.Context())
	r.Lifecycle = lifecycle.New(r.ctx, lifecycle.Options{
		Node: p, Runs: dir, Log: r.Log, Changed: r.stateChanged, Event: r.event, Probed: r.probed,
	})
	p.runs = r
	r.readAll()
	close(r.loaded)
}

func (p *stubbornPod) restartAgent(after time.Duration) {
	p.stop()
	p.runs.Lifecycle.Wait()
	p.runs.mu.Lock()
	p.runs.cancelStopLocked(alloc)
	p.runs.mu.Unlock()
	time.Sleep(after)
	p.startAgent(p.runs.Dir, p.runs.Allocations)
}

func (p *stubbornPod) note(what string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.calls = append(p.calls, fmt.Sprint(time.Since(p.begun), " ", what))
}

func (p *stubbornPod) Exec(context.Context, string, []string, int) (int, []byte, error) {
	p.note("hook")
	return 0, nil, nil
}

func (p *stubbornPod) Signal(_ context.Context, name, signal string) error {
	if p.note(signal); signal == "SIGKILL" {
		p.runs.Lifecycle.Update(name, podruns.Run{})
	}
	return nil
}

// send makes a request with a deadline. An earlier release of nomad-kubelet sends only the time.
func (p *stubbornPod) send(serve http.HandlerFunc, left time.Duration, earlierRelease bool) {
	p.t.Helper()
	at := time.Now().Add(p.skew + left)
	q := url.Values{agentapi.AllocationParam: {alloc}, agentapi.DeadlineParam: {strconv.FormatInt(at.UnixMilli(), 10)}}
	if !earlierRelease {
		podtime.SetLeft(q, left)
	}
	body, _ := json.Marshal(podtime.Deadline{Stop: at, Kill: at.Add(30 * time.Second)}) // the type always marshals
	w := httptest.NewRecorder()
	if serve(w, httptest.NewRequest(http.MethodPost, "/?"+q.Encode(), bytes.NewReader(body))); w.Code != http.StatusOK {
		p.t.Fatal(w.Body)
	}
}

func (p *stubbornPod) delete(grace time.Duration) { p.send(p.runs.serveStop, grace, false) }

func (p *stubbornPod) want(calls ...string) {
	p.t.Helper()
	time.Sleep(30 * 24 * time.Hour)
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Equal(p.calls, calls) {
		p.t.Errorf("got %q, want %q", p.calls, calls)
	}
}

func TestGracePeriod(t *testing.T) {
	for name, test := range map[string]func(*stubbornPod){
		"a week": func(p *stubbornPod) {
			p.delete(168 * time.Hour)
			p.want("0s hook", "0s SIGTERM", "168h0m0s SIGKILL")
		},
		"new leader": func(p *stubbornPod) {
			p.delete(time.Minute)
			time.Sleep(50 * time.Second)
			p.delete(time.Minute)
			p.want("0s hook", "0s SIGTERM", "1m0s SIGKILL")
		},
		"new agent without a leader": func(p *stubbornPod) {
			p.delete(time.Minute)
			time.Sleep(10 * time.Second)
			p.restartAgent(10 * time.Second)
			p.want("0s hook", "0s SIGTERM", "20s SIGTERM", "1m0s SIGKILL")
		},
		"new agent and new leader": func(p *stubbornPod) {
			p.delete(time.Minute)
			time.Sleep(10 * time.Second)
			p.restartAgent(10 * time.Second)
			p.delete(time.Minute)
			p.want("0s hook", "0s SIGTERM", "20s SIGTERM", "1m0s SIGKILL")
		},
		"shorter deletion": func(p *stubbornPod) {
			p.delete(time.Hour)
			time.Sleep(time.Minute)
			p.delete(10 * time.Second)
			p.want("0s hook", "0s SIGTERM", "1m10s SIGKILL")
		},
		"active deadline": func(p *stubbornPod) {
			p.send(p.runs.serveDeadline, time.Minute, false)
			if got, _ := p.runs.changesSince(map[string]int{}); !got[0].Run.Expiry.Equal(p.begun.Add(time.Minute)) {
				p.t.Errorf("the agent reports the expiry %s", got[0].Run.Expiry)
			}
			p.want("1m0s hook", "1m0s SIGTERM", "1m30s SIGKILL")
		},
		"active deadline while the agent is down": func(p *stubbornPod) {
			p.send(p.runs.serveDeadline, time.Minute, false)
			p.restartAgent(5 * time.Minute)
			p.want("5m0s hook", "5m0s SIGTERM", "5m30s SIGKILL")
		},
	} {
		for _, skew := range []time.Duration{-10 * time.Minute, 0, 10 * time.Minute} {
			t.Run(fmt.Sprint(name, "/", skew), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { test(newStubbornPod(t, skew)) })
			})
		}
	}
}

func TestDeadlinesOfEarlierRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newStubbornPod(t, 0)
		p.send(p.runs.serveDeadline, time.Minute, true)
		time.Sleep(70 * time.Second)
		p.send(p.runs.serveStop, 5*time.Second, true)
		p.want("1m0s hook", "1m0s SIGTERM", "1m15s SIGKILL")
	})
}

// kubectl delete --grace-period=3600. A kubelet does not look at activeDeadlineSeconds of a terminating pod.
func TestActiveDeadlineInGracePeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newStubbornPod(t, 0)
		p.send(p.runs.serveDeadline, time.Minute, false)
		p.delete(time.Hour)
		p.want("0s hook", "0s SIGTERM", "1h0m0s SIGKILL")
	})
}
