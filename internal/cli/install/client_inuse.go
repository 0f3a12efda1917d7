package install

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/hcl1"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// CheckProgramDir returns an error if an earlier setup has used another [Client.ProgramDir]. The agent's job would keep
// running the programs there, and [Client.Remove] would not notice it.
func (c Client) CheckProgramDir(flagsFile string) error {
	var docker struct {
		Runtimes map[string]struct{ Path string }
	}
	c.peekAtDocker(&docker)
	if used := docker.Runtimes[runtimespec.Runtime].Path; used != "" && filepath.Dir(used) != filepath.Clean(c.ProgramDir) {
		return fmt.Errorf("%s has the runtime %s, which is not in %s: add the line --program-dir=%s to %s, "+
			"and the other directories of the earlier client-setup", c.DockerConfig, used, c.ProgramDir, filepath.Dir(used),
			flagsFile)
	}
	return nil
}

// checkUnused returns an error if the agent, or a container or VM of a pod, runs. It looks at processes, because they
// outlive Nomad and Docker, and because a request to Docker's socket would make systemd start a stopped Docker.
func (c Client) checkUnused() error {
	const drain = "drain this Nomad client (nomad node drain -self -enable)"
	containers, vms := 0, 0
	processes, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	for _, process := range processes {
		line, _ := os.ReadFile(process + "/cmdline") // empty if the process has ended
		if string(line) == filepath.Join(c.ProgramDir, agentProgram)+"\x00" {
			return errors.New("the agent still runs here: run nomad-kubelet uninstall, or " + drain)
		}
		program, _, _ := strings.Cut(string(line), "\x00")
		switch program = filepath.Base(program); {
		case program == "containerd-shim-runc-v2" && c.isPodBundle(process+"/cwd"):
			containers++
		case bytes.Contains(line, []byte(",path="+vmspec.Start+",")) && strings.HasPrefix(program, "qemu-") &&
			c.worksHere(process):
			vms++
		}
	}
	if containers+vms > 0 {
		return fmt.Errorf("pods still run here (containers: %d, VMs: %d): %s", containers, vms, drain)
	}
	return nil
}

// isPodBundle reports whether the working directory of a shim of containerd belongs to a live container of our runtime.
func (c Client) isPodBundle(dir string) bool {
	// The files are missing while the container is created or deleted.
	runtime, _ := os.ReadFile(dir + "/runtime")
	pid, _ := os.ReadFile(dir + "/init.pid")
	if _, err := os.Stat("/proc/" + string(pid) + "/cmdline"); err != nil || len(pid) == 0 {
		return false
	}
	ours := filepath.Join(c.ProgramDir, runtimeProgram)
	if name := filepath.Base(string(runtime)); strings.HasPrefix(name, runtimespec.SandboxRuntime) ||
		strings.HasPrefix(name, vmpod.Runtime) {
		script, _ := os.ReadFile(string(runtime)) // Docker writes a script for a runtime that has arguments
		return bytes.Contains(script, []byte(ours))
	}
	return string(runtime) == ours
}

// worksHere reports whether a process works in the directory of a task on this Nomad client. A machine can have other
// clients, such as that of `nomad-kubelet dev`. If our configuration names no directory, their tasks count, too.
func (c Client) worksHere(process string) bool {
	files, _ := nomadfiles.Read(nomadfiles.List(c.NomadConfigDir)) // Nomad may have been removed
	var dirs []string
	for _, f := range files { // a task can be older than the file that replaces a value
		for _, item := range slices.Concat(f.Find("data_dir"), f.Find("client", "alloc_dir")) {
			for _, value := range item.Values {
				dirs = append(dirs, hcl1.Unquote(value))
			}
		}
	}
	cwd, _ := os.Readlink(process + "/cwd") // empty if the process has ended
	return len(dirs) == 0 || slices.ContainsFunc(dirs, func(dir string) bool {
		dir, err := filepath.EvalSymlinks(dir)
		return err == nil && strings.HasPrefix(cwd, dir+"/")
	})
}
