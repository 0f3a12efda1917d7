package agent

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	nomadapi "github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/allocaccess"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
)

// collectInterval is how often the agent releases the addresses of allocations that ended without a CNI DEL call.
const collectInterval = time.Minute

// idTimeout limits a request for the Nomad client's node ID. Keep the timeout short: Nomad may accept the connection
// and never answer, which delays the start of the netbridge agent.
const idTimeout = 3 * time.Second

// errClientReplaced means that the Nomad client has a different ID than the one that the agent
// started with.
var errClientReplaced = errors.New("the node ID of the Nomad client has changed: restart the agent")

// findNomadID asks the local Nomad client for its node ID. If Nomad does not answer, findNomadID returns the last
// known ID, and verifyNomadID checks that ID later. If no ID is known, findNomadID waits for Nomad.
//
// The last known ID is useful after a boot. Nomad may start later than netbridge, or may itself wait for the pod
// network.
func (a *Agent) findNomadID(ctx context.Context, last fabric.ID) (string, error) {
	if a.Nomad == nil {
		return "", errors.New("node.id: required with nomad.disabled, set it to the node ID of the Nomad client")
	}
	id, err := a.readNomadID(ctx)
	if err == nil {
		return id, nil
	}
	if last.Kind() == fabric.KindNomad {
		a.Log.Info("reading the node ID from Nomad failed, using the last known ID", "node", last, "error", err)
		a.idAssumed = true
		name := last.Name()
		return name, nil
	}
	return a.waitForNomadID(ctx)
}

// waitForNomadID asks Nomad for this client's node ID until it gets an answer. It returns an error only if ctx ends.
func (a *Agent) waitForNomadID(ctx context.Context) (string, error) {
	logged := ""
	for {
		id, err := a.readNomadID(ctx)
		if err == nil {
			return id, nil
		}
		if logged != err.Error() {
			logged = err.Error()
			a.Log.Warn("reading the node ID from Nomad failed, retrying", "error", err)
		}
		timeutil.Sleep(ctx, retryInterval)
		if ctx.Err() != nil {
			return "", ctx.Err()
		}
	}
}

// readNomadID returns the node ID of the local Nomad client. It waits at most [idTimeout].
func (a *Agent) readNomadID(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, idTimeout)
	defer cancel()
	var self nomadapi.AgentSelf
	_, err := a.Nomad.Raw().Query("/v1/agent/self", &self, (&nomadapi.QueryOptions{}).WithContext(ctx))
	if connect.Denied(err) {
		return a.nomadIDByMeta(ctx)
	}
	if err != nil {
		return "", fmt.Errorf("read the node ID from the Nomad agent at %s: %w", a.Nomad.Address(), err)
	}
	id := self.Stats["client"]["node_id"]
	if id == "" {
		return "", fmt.Errorf("the Nomad agent at %s is not a client", a.Nomad.Address())
	}
	return id, nil
}

// nomadIDByMeta returns the node ID without agent read, with which a token can also read the logs of all Nomad agents.
func (a *Agent) nomadIDByMeta(ctx context.Context) (string, error) {
	client, err := a.Nomad.Nodes().Meta().Read("", (&nomadapi.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return "", fmt.Errorf("read the metadata of the Nomad client at %s: %w", a.Nomad.Address(), err)
	}
	if id := client.Meta[readiness.IDMeta]; id != "" {
		return id, nil
	}
	return "", errors.New("nomad-kubelet has not connected to this client yet: start it, or set node.id")
}

// verifyNomadID checks the agent's node ID. If Nomad was down when the agent started, the agent uses a saved ID.
// verifyNomadID then waits until Nomad answers, and returns errClientReplaced if Nomad reports a different ID.
func (a *Agent) verifyNomadID(ctx context.Context) error {
	if !a.idAssumed {
		return nil
	}
	id, err := a.waitForNomadID(ctx)
	if err != nil {
		return err
	}
	if now := fabric.ID(fabric.KindNomad + "/" + id); now != a.id {
		return fmt.Errorf("%w: it was %s and is %s", errClientReplaced, a.id, now)
	}
	return nil
}

// addHidden adds the owners of addresses that Nomad's list omits because the token cannot read their namespace. They
// count as live until Nomad has forgotten them.
func (a *Agent) addHidden(ctx context.Context, live map[string]bool) error {
	ctx, cancel := context.WithTimeout(ctx, collectInterval)
	defer cancel()
	entries, err := a.store.Entries()
	for _, e := range entries {
		if _, listed := live[e.Owner.Container]; !listed {
			// Nomad logs an error for each question about a hidden allocation.
			live[e.Owner.Container] = e.Owner.HasNetns() || !allocaccess.Gone(ctx, a.Nomad, e.Owner.Container)
		}
	}
	return err
}

// collectAddresses periodically releases the addresses of allocations that no longer exist, until
// ctx ends. It releases nothing while Nomad does not answer.
func (a *Agent) collectAddresses(ctx context.Context) {
	c := ipam.Collector{Store: a.store}
	node := a.id.Name()
	for ; ctx.Err() == nil; timeutil.Sleep(ctx, collectInterval) {
		callCtx, cancel := context.WithTimeout(ctx, claimTimeout)
		allocs, _, err := a.Nomad.Nodes().Allocations(node, (&nomadapi.QueryOptions{}).WithContext(callCtx))
		cancel()
		if err != nil {
			a.Log.Warn("listing the client's allocations failed, not releasing addresses", "error", err)
			continue
		}
		live := map[string]bool{}
		for _, alloc := range allocs {
			live[alloc.ID] = !alloc.ClientTerminalStatus()
		}
		ended := func(allocation string) bool { runs, listed := live[allocation]; return listed && !runs }
		if err := removeAbandoned(a.store, ended); err != nil {
			a.Log.Error("removing the namespaces of ended pods failed", "error", err)
		}
		var released []netip.Addr
		if err = a.addHidden(ctx, live); err == nil {
			released, err = c.Collect(live)
		}
		if err != nil {
			a.Log.Error("releasing addresses failed", "error", err)
		}
		if len(released) > 0 {
			a.Log.Info("released addresses of deleted pods", "addresses", released)
			a.metrics.collected.Add(float64(len(released)))
		}
	}
}
