// Package live runs the checks of package hostcheck with the settings of the running Docker engine. It is a package of
// its own, so that the other users of hostcheck do not link Docker's client.
package live

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gvisor"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// Check writes the problems of this machine and of its running Docker engine as a JSON report.
func Check(ctx context.Context, out io.Writer) error {
	docker, err := client.New(client.FromEnv)
	if err != nil {
		return fmt.Errorf("connect to the Docker engine: %w", err)
	}
	defer docker.Close()
	engine, err := docker.Info(ctx, client.InfoOptions{})
	if err != nil {
		return fmt.Errorf("read the settings of the Docker engine: %w", err)
	}
	r := report.Report{Checks: hostcheck.Machine(os.DirFS("/"), hostcheck.Docker{
		SELinux:     slices.Contains(engine.Info.SecurityOptions, "name=selinux"),
		LiveRestore: engine.Info.LiveRestoreEnabled, Effective: true,
	})}
	r.Add(hostcheck.Firewalld("this machine", hostcheck.NomadBridge)...)
	if runsc, _ := gvisor.CutFlag(engine.Info.Runtimes[runtimespec.SandboxRuntime].Args); runsc != "" {
		r.Add(hostcheck.Runsc(gvisor.Check(ctx, runsc))...)
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	r.Add(hostcheck.GuestProgram(filepath.Dir(self))...)
	if kernel, _ := vmpod.CutFlag(engine.Info.Runtimes[vmpod.Runtime].Args); kernel != "" {
		r.Add(hostcheck.VMPods(kernel, filepath.Dir(self))...)
	}
	r.Add(hostcheck.Tap()...)
	return r.WriteJSON(out)
}
