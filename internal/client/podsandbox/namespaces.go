package podsandbox

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

// holderName is the first argument with which this program only waits. A program with threads cannot create a user
// namespace for itself, so a child has the new namespaces until they are mounted.
const holderName = "nomad-kubelet-namespaces"

func init() {
	if len(os.Args) == 1 && os.Args[0] == holderName {
		_, _ = io.Copy(io.Discard, os.Stdin) // ends with the parent
		os.Exit(0)
	}
}

// withNamespaces creates namespaces, and calls use with their directory in /proc. Unless root is 0, they belong to a
// new user namespace whose IDs begin there.
func withNamespaces(flags uintptr, root int, use func(dir string) error) error {
	cmd := &exec.Cmd{Path: "/proc/self/exe", Args: []string{holderName}, Env: []string{"GOMAXPROCS=1"}}
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: flags}
	if a := cmd.SysProcAttr; root != 0 {
		ids := []syscall.SysProcIDMap{{HostID: root, Size: podns.IDs}}
		a.Cloneflags, a.UidMappings, a.GidMappings, a.GidMappingsEnableSetgroups = flags|unix.CLONE_NEWUSER, ids, ids, true
	}
	if _, err := cmd.StdinPipe(); err != nil {
		return err
	}
	if err := cmd.Start(); errors.Is(err, unix.ENOSPC) {
		return errors.New("the kernel allows no further namespace: raise the sysctls user.max_*_namespaces")
	} else if err != nil {
		return fmt.Errorf("create namespaces: %w", err)
	}
	defer func() { _, _ = cmd.Process.Kill(), cmd.Wait() }() // it has nothing to report
	return use(fmt.Sprintf("/proc/%d/ns", cmd.Process.Pid))
}

func mountDir(dir podns.Dir) error {
	if err := os.MkdirAll(string(dir), 0o700); err != nil {
		return err
	}
	// The size is that of /dev/shm on a kubelet.
	err := unix.Mount("shm", string(dir), "tmpfs", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, "mode=0700,size=64m")
	if err != nil {
		return fmt.Errorf("mount a tmpfs at %s: %w", dir, err)
	}
	return nil
}

// create makes the directory of a pod, with its namespaces. root is as for [withNamespaces].
func create(dir podns.Dir, root int) error {
	err := mountDir(dir)
	if err != nil {
		return err
	}
	names, shm := []string{"net", "ipc"}, dir.Path("root/dev/shm")
	if root != 0 {
		names, err = append(names, "user"), dir.SetRootID(root)
	}
	if err := errors.Join(
		err, os.MkdirAll(shm, 0o700), os.Chmod(shm, 0o777|fs.ModeSticky), os.Mkdir(dir.Namespace(""), 0o700),
	); err != nil {
		return err
	}
	err = withNamespaces(unix.CLONE_NEWNET|unix.CLONE_NEWIPC, root, func(proc string) (err error) {
		for _, name := range names {
			at := dir.Namespace(name)
			err = errors.Join(err, os.WriteFile(at, nil, 0o600), unix.Mount(filepath.Join(proc, name), at, "", unix.MS_BIND, ""))
		}
		return err
	})
	if err != nil {
		return err
	}
	return allowPingAndLowPorts(dir, root)
}

// allowPingAndLowPorts sets what Docker and containerd set in a pause container.
func allowPingAndLowPorts(dir podns.Dir, root int) error {
	network, err := netdial.Open(dir.Namespace("net"))
	if err != nil {
		return err
	}
	defer network.Close()
	groups := "0 2147483647"
	if root != 0 {
		groups = fmt.Sprint(root, root+podns.IDs-1)
	}
	return network.Do(func() error {
		return errors.Join(os.WriteFile("/proc/sys/net/ipv4/ping_group_range", []byte(groups), 0),
			os.WriteFile("/proc/sys/net/ipv4/ip_unprivileged_port_start", []byte("0"), 0))
	})
}
