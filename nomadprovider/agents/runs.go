package agents

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Runs returns the last reported states of containers on a client, by container name. The second result is false if the
// client's agent has not reported anything yet.
func (a *Agents) Runs(client string, containers []string) (runs map[string]agentapi.Run, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	all, known := a.runs[client]
	runs = make(map[string]agentapi.Run, len(containers))
	for _, name := range containers {
		if r, ok := all[name]; ok {
			runs[name] = r
		}
	}
	return runs, known
}

// PodRuns reports whether a container or the VM of a pod runs on a client, according to the agent's last report.
func (a *Agents) PodRuns(client string, pod types.UID) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, run := range a.runs[client] {
		if uid, _ := runtimespec.ParseLogName(run.Log); types.UID(uid) == pod && run.Running() {
			return true
		}
	}
	return false
}

// forgetRuns deletes the states of the clients that Nomad no longer has. A client stays while it is a key of `agents`,
// which has the clients with an allocation of the agent, because the list of clients can lag behind.
func (a *Agents) forgetRuns(agents map[string]bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for client := range a.runs {
		_, hasAgent := agents[client]
		if _, exists := a.clients.Client(client); !exists && !hasAgent {
			delete(a.runs, client)
			delete(a.reservations, client)
		}
	}
}

// followRuns reads the states of all containers from an agent. A goroutine then receives changes until ctx ends.
func (a *Agents) followRuns(ctx context.Context, client string, c *connection) error {
	body, err := c.do(ctx, http.MethodGet, agentapi.RunsPath, nil, nil)
	if err != nil {
		return err
	}
	lines := bufio.NewReader(body)
	all, reserved := map[string]agentapi.Run{}, reservations{}
	for {
		c, err := readChange(lines)
		if err != nil {
			_ = body.Close()
			return err
		}
		if c.Container == "" {
			break
		}
		all[c.Container] = *c.Run
		reserved.apply(c)
	}
	a.mu.Lock()
	a.runs[client], a.reservations[client] = all, reserved
	a.mu.Unlock()
	go func() {
		defer body.Close()
		for {
			change, err := readChange(lines)
			if err != nil {
				// The stream can end while the connection works. Without a new stream, the states would never change.
				_ = c.close()
				return
			}
			a.handle(client, change)
		}
	}()
	return nil
}

// readChange reads one line of the agent's response and decodes it. An empty line marks the end of the initial list of
// containers. For that line, readChange returns the zero Change.
func readChange(lines *bufio.Reader) (c agentapi.Change, err error) {
	line, err := lines.ReadBytes('\n')
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err == nil && len(line) > 1 {
		err = json.Unmarshal(line, &c)
	}
	if err != nil {
		err = fmt.Errorf("read container states: %w", err)
	}
	return c, err
}

// handle passes a change to the matching callback: a.Event, a.Probed or a.Changed. Before it calls a.Changed, it
// stores the container's new state.
func (a *Agents) handle(client string, c agentapi.Change) {
	pod, container := runtimespec.ParseLogName(c.Log)
	switch uid := types.UID(pod); {
	case c.Event != nil:
		a.Event(uid, container, *c.Event)
	case len(c.Attempts) > 0:
		for _, attempt := range c.Attempts {
			a.Probed(uid, attempt)
		}
	default:
		a.mu.Lock()
		if all := a.runs[client]; c.Run == nil {
			delete(all, c.Container)
		} else if all != nil { // nil after forgetRuns
			all[c.Container] = *c.Run
		}
		if reserved := a.reservations[client]; reserved != nil {
			reserved.apply(c)
		}
		a.mu.Unlock()
		a.Changed(uid)
	}
}
