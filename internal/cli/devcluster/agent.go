package devcluster

import (
	"context"
	"fmt"
	"os"
	"slices"
	"syscall"

	"github.com/hashicorp/nomad/api"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// agentProgram is the program of nomad-kubelet's agent.
const agentProgram = shipped.Agent

// hasAgent reports whether the cluster runs nomad-kubelet's agent on its Nomad client.
func (c *Cluster) hasAgent() bool { return c.ownNomad() && !c.opts.NoDocker }

// runAgent registers the Nomad job of nomad-kubelet's agent.
func (c *Cluster) runAgent(ctx context.Context, dockerHost string) error {
	program, err := c.find(agentProgram)
	if err != nil {
		return err
	}
	nomad, err := c.NomadClient()
	if err != nil {
		return err
	}
	job, err := nomad.Jobs().ParseHCLOpts(&api.JobsParseRequest{
		JobHCL:    deploynomad.Agent,
		Variables: fmt.Sprintf("program = %q\ndocker_host = %q\n", program, dockerHost),
	})
	if err != nil {
		return fmt.Errorf("parse the job of nomad-kubelet's agent: %w", err)
	}
	w := (&api.WriteOptions{}).WithContext(ctx)
	if _, err := nomad.Namespaces().Register(&api.Namespace{Name: agentapi.Namespace}, w); err != nil {
		return fmt.Errorf("create Nomad namespace %s: %w", agentapi.Namespace, err)
	}
	if _, _, err := nomad.Jobs().Register(job, w); err != nil {
		return fmt.Errorf("register the job of nomad-kubelet's agent: %w", err)
	}
	return nil
}

// agentsConnected returns an error unless nomad-kubelet has connected to its agent on n Nomad clients.
func (c *Cluster) agentsConnected(ctx context.Context, n int) error {
	nomad, err := c.NomadClient()
	if err != nil {
		return err
	}
	clients, err := readyClients(ctx, nomad)
	if err != nil {
		return err
	}
	clients = slices.DeleteFunc(clients, func(n *api.Node) bool { return n.Meta[translate.AgentMeta] == "" })
	if len(clients) < n {
		return fmt.Errorf("it has connected to its agent on %d of %d Nomad clients: see nomad job status -namespace %s %s",
			len(clients), n, agentapi.Namespace, agentapi.Job)
	}
	for _, client := range clients {
		if cause := readiness.Network.In(client.Meta); cause != "" && c.opts.PodNetwork {
			return fmt.Errorf("client %s is not ready: %s", client.Name, cause)
		}
	}
	return nil
}

// awaitAgents waits until all clients that the cluster has prepared can run pods.
func (c *Cluster) awaitAgents(ctx context.Context, userClient bool) error {
	n := c.opts.Clients
	if userClient {
		n = 1
	}
	if n == 0 {
		return nil
	}
	return c.ready(ctx, NomadKubelet, nil, func(ctx context.Context) error { return c.agentsConnected(ctx, n) })
}

// KillAgent sends SIGKILL to nomad-kubelet's agent. Nomad restarts it.
func (c *Cluster) KillAgent() error {
	pid, err := c.AgentPID()
	if err != nil {
		return err
	}
	return syscall.Kill(pid, syscall.SIGKILL)
}

// AgentPID returns the process ID of nomad-kubelet's agent.
func (c *Cluster) AgentPID() (found int, err error) {
	program, err := c.find(agentProgram)
	if err != nil {
		return 0, err
	}
	err = fmt.Errorf("%s is not running", agentProgram)
	eachProcess(func(pid int) {
		cmdline, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid))
		if string(cmdline) == program+"\x00" && inCluster(pid, c.opts.Dir) {
			found, err = pid, nil
		}
	})
	return found, err
}
