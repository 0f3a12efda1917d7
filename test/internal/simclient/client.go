// Package simclient simulates Nomad clients with their agents, so that one machine can hold a large fleet. A simulated
// client speaks the RPC protocol of a real Nomad 1.6 server, and the protocol of package agentapi. It runs nothing.
package simclient

import (
	"context"
	"fmt"
	"net"
	"net/rpc"
	"strconv"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/hashicorp/yamux"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Datacenter is the datacenter of all simulated clients.
const Datacenter = "simulated"

// fields is a struct of Nomad's server, which has no public Go type.
type fields map[string]any

type client struct {
	id, secret string
	session    *yamux.Session
	agent      *agent
}

// Run runs a client until ctx ends or a request fails. server is the RPC address of Nomad.
func Run(ctx context.Context, server, name string) error {
	conn, err := net.Dial("tcp", server)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := conn.Write([]byte{modeMultiplex}); err != nil {
		return err
	}
	c := &client{id: string(uuid.NewUUID()), secret: string(uuid.NewUUID())}
	config := agentapi.SessionConfig()
	config.EnableKeepAlive = false
	if c.session, err = yamux.Client(conn, config); err != nil {
		return err
	}
	if c.agent, err = newAgent(); err != nil {
		return err
	}
	g, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, func() { conn.Close() })
	g.Go(c.serve)
	g.Go(func() error {
		if err := c.call("Node.Register", fields{"Node": c.node(name)}, &struct{}{}); err != nil {
			return err
		}
		g.Go(c.followAllocations)
		return c.heartbeat(ctx)
	})
	return g.Wait()
}

func (c *client) node(name string) fields {
	healthy := fields{"Detected": true, "Healthy": true}
	return fields{
		"ID": c.id, "SecretID": c.secret, "Name": name, "Datacenter": Datacenter, "NodePool": api.NodePoolDefault,
		"Status": api.NodeStatusInit, "Drivers": fields{"docker": healthy, "raw_exec": healthy},
		"Meta": fields{translate.AgentMeta: strconv.Itoa(agentversion.Current)},
		"Attributes": fields{
			"nomad.version": "1.6.3", "kernel.name": "linux", "cpu.arch": "amd64", "driver.docker.volumes.enabled": "true",
			"driver.docker.runtimes": "nomad-kubelet", "unique.network.ip-address": "127.0.0.1",
		},
		"NodeResources": fields{
			"Cpu": fields{"CpuShares": 32000, "TotalCpuCores": 32}, "Memory": fields{"MemoryMB": 128 << 10},
			"Disk": fields{"DiskMB": 1 << 20}, "Networks": []fields{{"Mode": "host"}, {"Mode": "bridge"}},
			"NodeNetworks": []fields{{"Mode": "host", "Addresses": []fields{{"Alias": "default", "Address": "127.0.0.1"}}}},
		},
	}
}

func (c *client) call(method string, args fields, reply any) error {
	stream, err := c.session.Open()
	if err != nil {
		return err
	}
	defer stream.Close()
	args["Region"], args["NodeID"], args["SecretID"] = "global", c.id, c.secret
	if method != "Node.Register" { // until then, the server does not know the secret
		args["AuthToken"] = c.secret
	}
	if _, err = stream.Write([]byte{modeCall}); err == nil {
		err = rpc.NewClientWithCodec(clientCodec(stream)).Call(method, args, reply)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", method, err)
	}
	return nil
}

func (c *client) heartbeat(ctx context.Context) error {
	var reply struct{ HeartbeatTTL time.Duration }
	for timeutil.Sleep(ctx, reply.HeartbeatTTL/2) {
		if err := c.call("Node.UpdateStatus", fields{"Status": api.NodeStatusReady}, &reply); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// followAllocations reports each allocation as running, and as complete when Nomad stops it.
func (c *client) followAllocations() error {
	type list struct {
		Allocs map[string]uint64
		Index  uint64
	}
	for known := (list{}); ; {
		var now list
		if err := c.call("Node.GetClientAllocs", fields{"MinQueryIndex": max(1, known.Index)}, &now); err != nil {
			return err
		}
		var changed []string
		for id, index := range now.Allocs {
			if known.Allocs[id] != index {
				changed = append(changed, id)
			}
		}
		if known = now; len(changed) > 0 {
			if err := c.update(changed); err != nil {
				return err
			}
		}
	}
}

func (c *client) update(ids []string) error {
	var reply struct {
		Allocs []struct {
			ID, DesiredStatus  string
			CreateTime         int64
			AllocatedResources struct{ Tasks map[string]struct{} }
		}
	}
	if err := c.call("Alloc.GetAllocs", fields{"AllocIDs": ids}, &reply); err != nil || len(reply.Allocs) == 0 {
		return err
	}
	var updates []fields
	for _, a := range reply.Allocs {
		status, state := api.AllocClientStatusRunning, api.TaskState{State: "running", StartedAt: time.Unix(0, a.CreateTime)}
		for _, kind := range []string{api.TaskReceived, api.TaskSetup, api.TaskStarted} {
			state.Events = append(state.Events, &api.TaskEvent{Type: kind, Time: a.CreateTime, DisplayMessage: kind})
		}
		if a.DesiredStatus != api.AllocDesiredStatusRun {
			status, state.State, state.FinishedAt = api.AllocClientStatusComplete, "dead", time.Now()
			state.Events = append(state.Events, &api.TaskEvent{Type: api.TaskTerminated, Time: time.Now().UnixNano()})
		}
		tasks := fields{}
		for name := range a.AllocatedResources.Tasks {
			tasks[name] = state
		}
		updates = append(updates, fields{
			"ID": a.ID, "NodeID": c.id, "ClientStatus": status, "TaskStates": tasks,
			"NetworkStatus": fields{"InterfaceName": "eth0", "Address": podAddress},
		})
	}
	return c.call("Node.UpdateAlloc", fields{"Alloc": updates}, &struct{}{})
}
