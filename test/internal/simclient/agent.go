package simclient

import (
	"encoding/json"
	"fmt"
	"maps"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/heldclaims"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// podAddress is the address of all pods. Nothing connects to it.
const podAddress = "198.51.100.1"

// agent reports a container as running when it has its inputs. Errors of writes only mean that the caller has left.
type agent struct {
	http.ServeMux

	mu      sync.Mutex
	runs    map[string]*agentapi.Run // a change replaces the value
	changed chan struct{}
}

func newAgent() (*agent, error) {
	identity, err := dialback.NewIdentity()
	a := &agent{runs: map[string]*agentapi.Run{}, changed: make(chan struct{})}
	empty := agentapi.Space{Total: 1 << 40, Available: 1 << 40}
	for path, answer := range map[string]any{
		agentapi.VersionPath: agentapi.Version{Protocol: agentversion.Current, Key: identity.Public},
		keptlogs.Path:        keptlogs.Answer{},
		agentapi.DisksPath:   agentapi.Disks{FileSystems: []agentapi.FileSystem{{Path: "/", Bytes: empty, Inodes: empty}}},
	} {
		a.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(answer) })
	}
	a.HandleFunc(agentapi.DriversPath, func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	for _, path := range []string{agentapi.ExitPath, agentapi.StrayPath, heldclaims.Path} {
		a.HandleFunc(path, func(http.ResponseWriter, *http.Request) {})
	}
	a.HandleFunc(agentapi.RunsPath, a.report)
	a.HandleFunc(agentapi.VolumesPath, a.start)
	a.HandleFunc(agentapi.StopPath, a.stop)
	a.HandleFunc(agentapi.DialPath, func(w http.ResponseWriter, r *http.Request) {
		var offer dialback.Offer
		if err := json.NewDecoder(r.Body).Decode(&offer); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else if conn, err := identity.Dial(r.Context(), offer); err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
		} else {
			go a.serve(conn)
		}
	})
	return a, err
}

func (a *agent) serve(conn net.Conn) {
	defer conn.Close()
	if session, err := agentapi.Accept(conn); err == nil {
		_ = http.Serve(session, a) // until the session ends
	}
}

func (a *agent) change(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
	close(a.changed)
	a.changed = make(chan struct{})
}

func (a *agent) start(w http.ResponseWriter, r *http.Request) {
	var containers []*inputs.Container
	var e agentapi.Entry
	for list := json.NewDecoder(r.Body); !e.End; e.Container = nil {
		if err := list.Decode(&e); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		} else if e.Container != nil {
			containers = append(containers, e.Container)
		}
	}
	a.change(func() {
		for _, in := range containers {
			name := agentapi.ContainerName(r.URL.Query().Get(agentapi.AllocationParam), in.Task)
			run := agentapi.Run{
				Run:   podruns.Run{Log: in.Log, Address: podAddress, ID: name, Started: time.Now(), Inputs: true},
				State: agentapi.State{Passed: true, Ready: true}, Image: "sha256:" + strings.Repeat("0", 64),
			}
			if old := a.runs[name]; old != nil {
				run = *old
			}
			run.Files, a.runs[name] = e.Stamp, &run
		}
	})
}

func (a *agent) stop(_ http.ResponseWriter, r *http.Request) {
	allocation := r.URL.Query().Get(agentapi.AllocationParam)
	a.change(func() {
		for name, old := range a.runs {
			if run := *old; podruns.Allocation(name) == allocation && run.Running() {
				run.End("", time.Now())
				run.Last().Code, a.runs[name] = new(int32(0)), &run
			}
		}
	})
}

func (a *agent) forget(allocation string) {
	a.change(func() {
		maps.DeleteFunc(a.runs, func(name string, _ *agentapi.Run) bool { return podruns.Allocation(name) == allocation })
	})
}

func (a *agent) report(w http.ResponseWriter, r *http.Request) {
	var sent map[string]*agentapi.Run
	for out := json.NewEncoder(w); r.Context().Err() == nil; {
		a.mu.Lock()
		now, changed := maps.Clone(a.runs), a.changed
		a.mu.Unlock()
		for name, run := range now {
			if sent[name] != run {
				_ = out.Encode(agentapi.Change{Container: name, Log: run.Log, Run: run})
			}
		}
		for name := range sent {
			if now[name] == nil {
				_ = out.Encode(agentapi.Change{Container: name})
			}
		}
		if sent == nil {
			fmt.Fprintln(w)
		}
		sent = now
		w.(http.Flusher).Flush()
		select {
		case <-changed:
		case <-r.Context().Done():
		}
	}
}
