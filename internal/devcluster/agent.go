package devcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/hashicorp/nomad/api"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// agentProgram is the program of nomad-kubelet's agent.
const agentProgram = "nomad-kubelet-agent"

// hasAgent reports whether the cluster runs nomad-kubelet's agent on its Nomad client.
func (c *Cluster) hasAgent() bool { return c.ownNomad() && !c.opts.NoDocker }

// runAgent registers the Nomad job of nomad-kubelet's agent.
func (c *Cluster) runAgent(ctx context.Context) error {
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
		Variables: fmt.Sprintf("program = %q\ndocker_host = %q\n", program, c.dockerHost),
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

// agentConnected returns an error if nomad-kubelet has not connected to its agent.
func (c *Cluster) agentConnected(ctx context.Context) error {
	nomad, err := c.NomadClient()
	if err != nil {
		return err
	}
	q := (&api.QueryOptions{}).WithContext(ctx)
	nodes, _, err := nomad.Nodes().List(q)
	if err != nil {
		return err
	}
	for _, n := range nodes {
		if node, _, err := nomad.Nodes().Info(n.ID, q); err != nil {
			return err
		} else if node.Status == api.NodeStatusReady && node.Meta[translate.AgentMeta] != "" {
			return nil
		}
	}
	return errors.New("nomad-kubelet has not connected to its agent on the Nomad client")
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
