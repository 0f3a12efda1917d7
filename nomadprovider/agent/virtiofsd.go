package agent

import (
	"context"
	"time"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod/vmparts"
)

// virtiofsdCheck finds out whether a keeper would refuse to boot a VM with the client's virtiofsd.
type virtiofsdCheck struct {
	docker client.APIClient

	cause  string
	passed bool
	due    time.Time
}

// problem returns the cause of readiness.VMPod, or "". It looks again until the check has passed once.
func (c *virtiofsdCheck) problem(ctx context.Context) string {
	if c.passed || time.Now().Before(c.due) {
		return c.cause
	}
	c.due = time.Now().Add(10 * time.Second)
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	engine, err := c.docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return c.cause // Nomad places no container here meanwhile
	}
	if kernel, _ := vmpod.CutFlag(engine.Info.Runtimes[vmpod.Runtime].Args); kernel != "" {
		_, err = vmparts.Virtiofsd(kernel)
	}
	if c.cause, c.passed = "", err == nil; !c.passed {
		c.cause = err.Error() + ": " + vmparts.InstallVirtiofsd
	}
	return c.cause
}
