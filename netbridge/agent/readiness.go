package agent

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	nomadapi "github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/allocaccess"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/cniconf"
)

const (
	// MetaKey is a key in the Nomad client's metadata. It becomes MetaReady when pods can join the pod
	// network. Jobs that use the pod network have a constraint on this key.
	//
	// The jobs also request the network mode cni/netbridge, but that is not enough:
	//   - A running client still reports this mode as available after the pod network has failed.
	//   - Nomad does not retry blocked jobs when a client starts to support this mode. It does retry them when the
	//     client's metadata changes (nomad/structs/node_class.go).
	MetaKey   = "netbridge"
	MetaReady = "ready"
	// MetaPolicies is a second metadata key. It marks a client that also enforces NetworkPolicies.
	MetaPolicies = "netbridge_policies"
	// nodeWait is the maximum duration of the blocking query that watches this client's node in Nomad.
	nodeWait = time.Minute
)

// clientState has what decides whether this Nomad client can run pods in the pod network.
type clientState struct {
	// ready is nil until the agent knows whether it can assign addresses.
	ready atomic.Pointer[bool]
	// policies is nil until the agent knows whether it enforces NetworkPolicies.
	policies atomic.Pointer[bool]
	// addresses is nil with Consul, and until the first claim.
	addresses atomic.Pointer[string]
	// node is nil until Nomad has answered.
	node atomic.Pointer[nomadapi.Node]
	// denied is not nil while Nomad refuses the token something that the agent needs.
	denied atomic.Pointer[error]
	// report is the result. It is nil before the first check.
	report atomic.Pointer[readiness.NetworkReport]
	// asked is when nomad-kubelet's agent has last fetched the report for the leader.
	asked atomic.Pointer[time.Time]
}

func (r *clientState) set(ready bool)         { r.ready.Store(&ready) }
func (r *clientState) setPolicies(ready bool) { r.policies.Store(&ready) }

// watchClient follows this client in Nomad, and the rights of the token, until ctx ends.
func (a *Agent) watchClient(ctx context.Context) {
	q := &nomadapi.QueryOptions{WaitTime: nodeWait}
	for failed := false; ctx.Err() == nil; {
		limited, cancel := context.WithTimeout(ctx, nodeWait+claimTimeout)
		node, meta, err := a.Nomad.Nodes().Info(a.id.Name(), q.WithContext(limited))
		if err != nil {
			err = fmt.Errorf("read its client: %w", err)
		} else if a.readiness.node.Store(node); a.Config.NetworkPolicies {
			err = allocaccess.CheckToken(limited, a.Nomad, node.Meta)
		}
		// The pods of an unreadable namespace stay isolated. That is no reason to hold back those of the others.
		partly := node != nil && connect.Denied(err) && allocaccess.ReadsSomePods(limited, a.Nomad, node.Meta)
		cancel()
		if err == nil {
			a.readiness.denied.Store(nil)
			failed, q.WaitIndex = false, meta.LastIndex
			continue
		}
		if partly {
			a.readiness.denied.Store(nil)
		} else if connect.Denied(err) {
			a.readiness.denied.Store(&err)
		}
		if !failed && ctx.Err() == nil {
			a.Log.Warn("a request to Nomad failed, retrying", "error", err)
		}
		failed, q.WaitIndex = true, 0
		timeutil.Sleep(ctx, retryInterval)
	}
}

// writeOwnMeta writes the client's metadata while no leader does, until ctx ends. That is for a nomad-kubelet of an
// earlier release, or none at all, and needs a token with node write.
func (a *Agent) writeOwnMeta(ctx context.Context) {
	for logged := ""; timeutil.Sleep(ctx, time.Second); {
		node, report, asked := a.readiness.node.Load(), a.readiness.report.Load(), a.readiness.asked.Load()
		if node == nil || report == nil || asked != nil && time.Since(*asked) < checkInterval {
			continue
		}
		if _, err := setMeta(ctx, a.Nomad, node, report.Meta); err != nil {
			if logged != err.Error() {
				a.Log.Info("waiting for nomad-kubelet to write the metadata of the Nomad client", "ownAttempt", err)
			}
			logged = err.Error()
			timeutil.Sleep(ctx, checkInterval)
		}
	}
}

// HasNetwork reports whether Nomad has detected the CNI network on the node.
func HasNetwork(n *nomadapi.Node) bool {
	ours := func(r *nomadapi.NetworkResource) bool { return r.Mode == "cni/"+cniconf.Network }
	return n.NodeResources != nil && slices.ContainsFunc(n.NodeResources.Networks, ours)
}

// setMeta updates the metadata of a Nomad client, and reports whether it changed anything. It deletes the keys whose
// value in want is empty.
func setMeta(ctx context.Context, nomad *nomadapi.Client, node *nomadapi.Node, want map[string]string) (bool, error) {
	changes := map[string]*string{}
	for key, value := range want {
		switch value {
		case node.Meta[key]:
		case "":
			changes[key] = nil
		default:
			changes[key] = &value
		}
	}
	if len(changes) == 0 {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, claimTimeout)
	defer cancel()
	req := &nomadapi.NodeMetaApplyRequest{NodeID: node.ID, Meta: changes}
	_, err := nomad.Nodes().Meta().Apply(req, (&nomadapi.QueryOptions{}).WithContext(ctx))
	return err == nil, err
}
