package agents

import (
	"bufio"
	"bytes"
	"context"
	"net/http"
	"net/url"

	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// Mount makes the agent prepare the volumes of a pod in the background. request is the body for [agentapi.MountsPath].
// The call fails at once if the agent is not connected.
func (a *Agents) Mount(ctx context.Context, p Pod, request []byte) error {
	if err := a.connected(p.Client); err != nil {
		return err
	}
	return a.discard(a.do(ctx, p.Client, http.MethodPut, agentapi.MountsPath, p.query(), bytes.NewReader(request)))
}

// Unmount returns when the agent has unmounted the volumes of a pod. That can take forever. The call fails at once if
// the agent is not connected, and does nothing for an agent that cannot mount.
func (a *Agents) Unmount(ctx context.Context, client string, pod types.UID) error {
	c, _ := a.connection(client)
	if c == nil {
		return errUnreachable(client)
	}
	if !c.has(agentversion.Mounts) {
		return nil
	}
	return a.discard(c.do(ctx, http.MethodDelete, agentapi.MountsPath, url.Values{agentapi.UIDParam: {string(pod)}}, nil))
}

// followDrivers keeps c.drivers up to date until the connection ends.
func (a *Agents) followDrivers(ctx context.Context, c *connection) {
	set := func(list string) {
		c.drivers.Store(&list)
		a.mu.Lock()
		defer a.mu.Unlock()
		a.notifyLocked()
	}
	if !c.has(agentversion.Mounts) {
		set("")
		return
	}
	defer c.close() // only a new connection gets a new stream
	body, err := c.do(ctx, http.MethodGet, agentapi.DriversPath, nil, nil)
	if err != nil {
		return
	}
	defer body.Close()
	for lines := bufio.NewScanner(body); lines.Scan() && lines.Err() == nil; {
		set(lines.Text())
	}
}
