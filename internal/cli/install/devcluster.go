package install

import (
	"archive/zip"
	"context"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcontainer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// devCluster is the state directory of a cluster whose nomad-kubelet is a process of `nomad-kubelet dev`, without the
// Helm chart. That process runs on this machine, or in a container.
type devCluster string

// The files of that process, in the state directory on its side.
const devConfig, devLog = Name + ".yaml", "logs/" + Name + ".log"

// devCluster reports whether the kubeconfig is in the state directory of a development cluster.
func (k Kubectl) devCluster() (_ devCluster, found bool) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = k.Kubeconfig
	d := devCluster(filepath.Dir(rules.GetDefaultFilename()))
	if d.inContainer() {
		return d, true
	}
	_, configErr := os.Stat(d.path(devConfig))
	_, logErr := os.Stat(d.path(devLog))
	return d, configErr == nil && logErr == nil
}

func (d devCluster) inContainer() bool { return devcontainer.Has(string(d)) }

func (d devCluster) path(file string) string {
	if d.inContainer() {
		return path.Join(devspec.StateDir, file)
	}
	return filepath.Join(string(d), file)
}

// command returns the command line that runs a program beside the process.
func (d devCluster) command(ctx context.Context, args ...string) ([]string, error) {
	if !d.inContainer() {
		return args, nil
	}
	c, err := devcontainer.Open(ctx, string(d), io.Discard)
	if err != nil {
		return nil, err
	}
	return c.Command(args...), nil
}

func (d devCluster) output(ctx context.Context, what string, args ...string) ([]byte, error) {
	args, err := d.command(ctx, args...)
	if err != nil {
		return nil, err
	}
	return output(exec.CommandContext(ctx, args[0], args[1:]...), what)
}

func (d devCluster) read(ctx context.Context, file string) ([]byte, error) {
	if !d.inContainer() {
		return os.ReadFile(d.path(file))
	}
	return d.output(ctx, "read "+file, "cat", d.path(file))
}

// logAdvice returns the command that shows the end of the log, or what keeps the user from it.
func (d devCluster) logAdvice(ctx context.Context) string {
	args, err := d.command(ctx, "tail", devspec.Quote(d.path(devLog)))
	if err != nil {
		return err.Error()
	}
	return strings.Join(args, " ")
}

func (d devCluster) config(ctx context.Context) (*config.Config, error) {
	data, err := d.read(ctx, devConfig)
	if err != nil {
		return nil, err
	}
	c := &config.Config{}
	err = config.Decode(data, c)
	c.Complete()
	return c, err
}

// doctor runs the command of this name with the cluster's configuration, and returns its JSON.
func (d devCluster) doctor(ctx context.Context) (_ []byte, err error) {
	program := Name
	if !d.inContainer() {
		if program, err = os.Executable(); err != nil {
			return nil, err
		}
	}
	return d.output(ctx, "doctor", program, "doctor", "--config="+d.path(devConfig), "--output=json")
}

// addFile copies a file of the process into an archive.
func (d devCluster) addFile(ctx context.Context, archive *zip.Writer, file string) error {
	data, err := d.read(ctx, file)
	if err != nil {
		return err
	}
	w, err := archive.Create(path.Base(file))
	if err == nil {
		_, err = w.Write(data)
	}
	return err
}
