// Package gpuhold keeps a GPU with the container that has it, and with no other.
//
// # systemd
//
// With Docker's cgroup driver systemd, a container is a scope. systemd writes the scope's list of devices into the
// cgroup again at each resize and each reload. That list lacks the devices that a hook of NVIDIA has added. With runc
// 1.1.3 to 1.1.6, it also lacks those without a link in /dev/char. So [TellSystemd] completes it.
//
// # Other holders
//
// Only Nomad's servers record who has a GPU, and a restore makes them forget. So the client checks, too:
//   - A pod's container locks its GPUs against other pods. Package claimlock has the locks.
//   - It does not start while the container of another Nomad job has one of them; see [Unused].
//   - Nomad's own jobs check nothing. So the agent kills an ending pod as soon as such a job has its GPU.
package gpuhold

import (
	"context"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podcgroup"
)

// TellSystemd adds the devices of NVIDIA that a container can open now to the list of its scope. pid is the first
// process of the container with a Docker ID. It does nothing unless systemd manages the container's cgroup.
//
// The calling program must pass the argument [Command] to [ListAllowed].
func TellSystemd(id string, pid int) error {
	cgroups, _ := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/cgroup") // empty if the process has ended
	dir := deviceCgroup(string(cgroups))
	parts := strings.Split(dir, "/")
	i := slices.IndexFunc(parts, func(name string) bool { return strings.HasSuffix(name, id+".scope") })
	if i < 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	cmd := exec.CommandContext(ctx, "/proc/self/exe", Command, dir)
	var problem strings.Builder
	cmd.Stderr = &problem
	out, err := cmd.Output()
	if err != nil {
		return fmt.Errorf("list the container's GPUs: %w: %s", err, problem.String())
	}
	return podcgroup.AllowDevices(parts[i], strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' }))
}

// deviceCgroup returns the directory of the cgroup that restricts devices, from the content of /proc/PID/cgroup.
func deviceCgroup(cgroups string) (dir string) {
	for line := range strings.Lines(cgroups) {
		switch f := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(f) < 3:
		case f[1] == "devices":
			return filepath.Join(memcgroup.Root, "devices", f[2])
		case f[1] == "":
			dir = filepath.Join(memcgroup.Root, f[2])
		}
	}
	return dir
}

// Command is the argument that runs a program as [ListAllowed]. The directory of a cgroup follows it.
const Command = "allowed-gpus"

// ListAllowed moves this process into a cgroup, and prints the client's devices of NVIDIA that it may then open. Only
// the kernel knows them: with cgroup v2, the rules are a program, and the container's own files prove nothing.
func ListAllowed(cgroup string, to io.Writer) error {
	var devices []string
	for _, pattern := range []string{"/dev/nvidia*", "/dev/nvidia*/*"} {
		paths, _ := filepath.Glob(pattern) // the pattern is valid
		for _, path := range paths {
			if info, err := os.Stat(path); err == nil && info.Mode()&fs.ModeCharDevice != 0 {
				devices = append(devices, path)
			}
		}
	}
	if err := os.WriteFile(filepath.Join(cgroup, "cgroup.procs"), []byte("0"), 0); err != nil {
		return err
	}
	// Unlike an open, this does not reach the driver.
	devices = slices.DeleteFunc(devices, func(path string) bool { return unix.Access(path, unix.R_OK) != nil })
	for _, path := range devices {
		access := "r"
		if unix.Access(path, unix.W_OK) == nil {
			access = "rw"
		}
		if _, err := fmt.Fprintln(to, path, access); err != nil {
			return err
		}
	}
	return nil
}
