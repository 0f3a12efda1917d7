package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/install"
)

const (
	// packageDir has the programs of the client's package (deploy/packages).
	packageDir = "/usr/lib/nomad-kubelet"
	// clientFlagsFile, below /etc, has the flags for this machine. The scripts of the package pass none.
	clientFlagsFile = "nomad-kubelet/client-setup.conf"
)

// pathFlags are the flags that the [clientFlagsFile] can have.
var pathFlags = []string{"--program-dir", "--docker-config", "--nomad-config-dir", "--cni-config-dir", "--etc-dir"}

// readClientFlags sets the flags of a file, except those that the command line has set. The file is optional.
func readClientFlags(flags *pflag.FlagSet, file string) error {
	data, err := textfile.Read(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var seen []string
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(string(data))
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		switch flag, path, _ := strings.Cut(line, "="); {
		case !slices.Contains(pathFlags, flag) || !filepath.IsAbs(path) || strings.ContainsAny(path, " \t"):
			return fmt.Errorf("%s:%d: %q must be FLAG=/ABSOLUTE/PATH without quotes or spaces, for one of %s",
				file, i+1, line, strings.Join(pathFlags, ", "))
		case slices.Contains(seen, flag):
			return fmt.Errorf("%s:%d: %s is set twice: delete one of the lines", file, i+1, flag)
		default:
			if seen = append(seen, flag); !flags.Changed(flag[2:]) {
				_ = flags.Set(flag[2:], path) // a string flag accepts all values
			}
		}
	}
	return nil
}

func newClientSetupCommand() *cobra.Command {
	var c install.Client
	var apply, remove bool
	cmd := &cobra.Command{
		Use:   "client-setup",
		Short: "Install the agent, the runtime and their settings on this Nomad client (Linux only)",
		Long: `Install the agent, the runtime and their settings on this Nomad client (Linux only).

The command restarts nothing, and prints the commands that remain. It also reads the
flags for paths from /etc/` + clientFlagsFile + `, one on each line,
such as --nomad-config-dir=/etc/nomad. The command line takes precedence.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := requireLinux(cmd, runtime.GOOS); err != nil {
				return err
			}
			self, err := os.Executable()
			if err != nil {
				return err
			}
			c.Source = filepath.Dir(self)
			file := filepath.Join(c.EtcDir, clientFlagsFile)
			if err := readClientFlags(cmd.Flags(), file); err != nil {
				return err
			}
			// Whoever installs the package may not know with which flags the archive has set up this client.
			if c.Source == packageDir && !cmd.Flags().Changed("program-dir") {
				if err := c.CheckProgramDir(file); err != nil {
					return err
				}
			}
			operation := c.Setup
			if remove {
				operation = c.Remove
			}
			plan, err := operation()
			if err != nil {
				return err
			}
			if err := plan.Run(cmd.OutOrStdout(), apply); err != nil || remove {
				return err
			}
			return c.WriteWarnings(cmd.ErrOrStderr())
		},
	}
	applyFlag(cmd, &apply)
	cmd.Flags().StringVar(&c.ProgramDir, "program-dir", install.DefaultProgramDir, "where to install the programs")
	cmd.Flags().BoolVar(&remove, "remove", false, "undo the setup; run nomad-kubelet uninstall first")
	cmd.Flags().StringVar(&c.DockerConfig, "docker-config", "/etc/docker/daemon.json", "configuration file of Docker")
	cmd.Flags().StringVar(&c.EtcDir, "etc-dir", "/etc", "directory with modules-load.d, sysctl.d and apparmor.d")
	cmd.Flags().StringVar(&c.VMKernel, "vm-kernel", "",
		"kernel of VM pods: own, or ROOT/boot/vmlinuz-VERSION with modules in ROOT/lib/modules (default: as before, or own)")
	cmd.Flags().StringVar(&c.CNIConfigDir, "cni-config-dir", "/opt/cni/config", "cni_config_dir of Nomad")
	cmd.Flags().StringVar(&c.NomadConfigDir, "nomad-config-dir", "/etc/nomad.d", "configuration directory of Nomad")
	return cmd
}
