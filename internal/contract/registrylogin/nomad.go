package registrylogin

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadfiles"
)

// Nomad is a Nomad client. The block "auth" of its docker plugin can name a Docker configuration and a credential
// helper. The zero value has no logins.
type Nomad struct {
	// Configs are the values of its flag -config.
	Configs []string
	// Dir and Env are its working directory and its environment when it started the task.
	Dir string
	Env []string
}

// ErrEnded means that Nomad has stopped too early for [FindNomad]. A task that exits is started again by the next one.
var ErrEnded = errors.New("the Nomad client that has started this task has ended")

// FindNomad returns the Nomad client that has started this process as a task.
func FindNomad() (Nomad, error) {
	missing := errors.New("no parent process is a Nomad agent")
	for pid := fmt.Sprint(os.Getppid()); pid != "0"; {
		proc := filepath.Join("/proc", pid)
		if args := fields(filepath.Join(proc, "cmdline")); len(args) > 1 && args[1] == "agent" {
			env := fields(filepath.Join(proc, "environ"))
			dir, err := os.Readlink(filepath.Join(proc, "cwd"))
			if errors.Is(err, fs.ErrNotExist) {
				err = ErrEnded
			}
			return Nomad{Configs: configFlags(args[2:]), Dir: dir, Env: env}, err
		} else if len(args) > 1 && args[1] == "executor" {
			missing = ErrEnded // only a Nomad agent starts an executor
		}
		status, _ := os.ReadFile(filepath.Join(proc, "status")) // empty if the process has ended
		_, parent, _ := strings.Cut(string(status), "\nPPid:\t")
		parent, _, _ = strings.Cut(parent, "\n")
		pid = cmp.Or(parent, "0")
	}
	return Nomad{}, missing
}

// fields returns the strings in a file of /proc, or nothing if it is unreadable.
func fields(file string) []string {
	data, _ := os.ReadFile(file)
	return strings.FieldsFunc(string(data), func(r rune) bool { return r == 0 })
}

func configFlags(args []string) (values []string) {
	for i, arg := range args {
		switch name, value, joined := strings.Cut(arg, "="); {
		case name != "-config" && name != "--config":
		case joined:
			values = append(values, value)
		case i+1 < len(args):
			values = append(values, args[i+1])
		}
	}
	return values
}

// Logins returns the client's own logins for an image. It reads the configuration at each call. If a source fails, it
// returns the logins of the others with the error.
func (n *Nomad) Logins(ctx context.Context, image string) ([]inputs.Login, error) {
	ref, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil, err
	}
	files, err := nomadfiles.Read(n.Files())
	err = errors.Join(err, files.Invalid())
	var config struct {
		Auths       Auths
		CredHelpers map[string]string
		CredsStore  string
	}
	if file := files.DockerAuth("config"); file != "" {
		data, readErr := os.ReadFile(n.path(file))
		if readErr == nil && json.Unmarshal(data, &config) != nil {
			readErr = fmt.Errorf("%s is not a valid Docker configuration", file) // the parser's error can quote a secret
		}
		err = errors.Join(err, readErr)
	}
	logins, server := Match(image, config.Auths), reference.Domain(ref)
	if server == dockerHub {
		server = "https://index.docker.io/v1/"
	}
	for _, helper := range slices.Compact([]string{config.CredHelpers[server], config.CredsStore, files.DockerAuth("helper")}) {
		if helper == "" {
			continue
		}
		login, helperErr := n.ask(ctx, helper, server)
		if err = errors.Join(err, helperErr); helperErr == nil {
			logins = append(logins, login)
		}
	}
	return logins, err
}

func (n *Nomad) path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(n.Dir, name)
}

// ask runs a credential helper with Nomad's environment, of which a task gets only a part.
func (n *Nomad) ask(ctx context.Context, helper, server string) (inputs.Login, error) {
	env := n.environment()
	cmd := exec.CommandContext(ctx, inPath(env, "docker-credential-"+helper), "get")
	cmd.Env, cmd.Stdin = env, strings.NewReader(server)
	out, err := cmd.Output()
	if err != nil {
		return inputs.Login{}, fmt.Errorf("run docker-credential-%s: %w", helper, err)
	}
	var answer struct{ Username, Secret string }
	if json.Unmarshal(out, &answer) != nil {
		return inputs.Login{}, fmt.Errorf("the answer of docker-credential-%s is not JSON", helper)
	}
	return inputs.Login{Username: answer.Username, Password: answer.Secret}, nil
}

// inPath returns the file of a program in the PATH of an environment, or else its name.
func inPath(env []string, program string) string {
	for _, variable := range env {
		if dirs, ok := strings.CutPrefix(variable, "PATH="); ok {
			for _, dir := range filepath.SplitList(dirs) {
				if file, err := exec.LookPath(filepath.Join(dir, program)); err == nil && filepath.IsAbs(dir) {
					return file
				}
			}
		}
	}
	return program
}

// Files returns the configuration files in the order in which Nomad reads them.
func (n *Nomad) Files() (files []string) {
	for _, config := range n.Configs {
		files = append(files, nomadfiles.List(n.path(config))...)
	}
	return files
}
