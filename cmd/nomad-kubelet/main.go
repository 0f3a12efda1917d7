// Command nomad-kubelet registers virtual Kubernetes nodes whose pods run on
// HashiCorp Nomad.
package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/cmdtree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/logging"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/dryrun"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/vm"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/volume"
)

// version is set by the linker.
var version = "0.0.0-dev"

func main() {
	version = versions.Own(version)
	logging.Discard()
	if err := cmdtree.Main(newRootCommand(), os.Args[1:]); err != nil {
		if code, ok := vm.ExitCode(err); ok {
			os.Exit(code)
		}
		fmt.Fprintln(os.Stderr, "nomad-kubelet:", printable.Lines(strings.TrimSpace(err.Error()), "  "))
		os.Exit(1)
	}
}

const devSummary = "Run Kubernetes, Nomad and nomad-kubelet on this machine, or in a container"

// requireLinux returns an error for a command that cannot work on the given operating system.
func requireLinux(cmd *cobra.Command, goos string) error {
	if goos == "linux" {
		return nil
	}
	return fmt.Errorf("%s needs Linux, and this is %s: run it on a Linux machine or in a Linux VM", cmd.Name(), goos)
}

func newRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:     "nomad-kubelet",
		Short:   "A Kubernetes node whose pods run on HashiCorp Nomad",
		Version: version,
	}
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, c := range commands {
			c.GroupID = title
		}
		root.AddCommand(commands...)
	}
	group("Try it", newDevCommand(), dryrun.Command())
	group("Use it", cmdtree.CleansUp(vm.Command()))
	group("Install and remove", newClientSetupCommand(), cmdtree.CleansUp(newInstallCommand()), newNomadSetupCommand(),
		newUninstallCommand())
	group("Check and operate", newStatusCommand(), newPodsCommand(), cmdtree.CleansUp(newTestCommand()),
		volume.Command(), newBundleCommand())
	group("Run without the Helm chart", cmdtree.CleansUp(newRunCommand()), newDoctorCommand())
	root.AddCommand(newVersionCommand(), cmdtree.CleansUp(newApproveCommand()))
	if strings.TrimSuffix(filepath.Base(os.Args[0]), ".exe") == "kubectl-nomad" {
		root.Annotations = map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl nomad"}
	}
	return root
}
