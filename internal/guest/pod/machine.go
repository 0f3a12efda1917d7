package pod

import (
	"bufio"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// defaultSysctls are those that a pod has on a node with a kubelet and containerd.
var defaultSysctls = map[string]string{
	"net.ipv4.ip_unprivileged_port_start": "0", "net.ipv4.ping_group_range": "0 2147483647", "vm.overcommit_memory": "1",
}

// prepare implements [guestapi.OpPrepare].
func prepare(m guestapi.Machine) error {
	if err := errors.Join(unix.Sethostname([]byte(m.Hostname)), setUpNetwork(m.Network)); err != nil {
		return fmt.Errorf("set up the network: %w", err)
	}
	for _, all := range []map[string]string{defaultSysctls, m.Sysctls} {
		for _, name := range slices.Sorted(maps.Keys(all)) {
			loadForSysctl(name)
			file := "/proc/sys/" + strings.NewReplacer(".", "/", "/", ".").Replace(name)
			if err := os.WriteFile(file, []byte(all[name]), 0); err != nil {
				return fmt.Errorf("set the sysctl %s: %w", name, errors.Unwrap(err))
			}
		}
	}
	for _, v := range append(m.Held, podkernel.SharedMemory) {
		at := filepath.Join(guestapi.HeldDir, v.Name)
		err := errors.Join(os.MkdirAll(at, 0o755), unix.Mount("tmpfs", at, "tmpfs", unix.MS_NOSUID|unix.MS_NODEV, v.Options))
		if err != nil {
			return fmt.Errorf("mount volume %s: %w", v.Name, err)
		}
	}
	// The containers together leave the rest of the memory to the kernel and to this program.
	all := cgroupRoot + guestapi.Cgroup
	err := errors.Join(os.WriteFile(cgroupRoot+"/cgroup.subtree_control", []byte("+cpu +memory +pids"), 0),
		os.Mkdir(all, 0o755), os.WriteFile(all+"/memory.max", []byte(strconv.FormatInt(m.MemoryMB<<20, 10)), 0))
	if err != nil {
		return fmt.Errorf("limit the containers: %w", err)
	}
	go forgetFiles(m.Files)
	if m.SharePID {
		return startPause()
	}
	return nil
}

func startPause() error {
	if err := os.MkdirAll(dirOf(guestapi.PauseID), 0o700); err != nil {
		return err
	}
	cmd := exec.Command("/proc/self/exe", PauseCommand)
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWPID}
	ready, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	if _, err := bufio.NewReader(ready).ReadByte(); err != nil {
		return fmt.Errorf("start the pause process: %w", err)
	}
	return offerPIDs(guestapi.PauseID, cmd.Process.Pid)
}

// Pause is the first process of containers that share their processes. They can look into it, so it has an empty root.
func Pause() error {
	const nobody = 65534
	signal.Ignore() // this also reaps orphans
	if err := errors.Join(unix.Chroot("/tmp"), os.Chdir("/"), syscall.Setgid(nobody), syscall.Setuid(nobody)); err != nil {
		return err
	}
	for _, err := fmt.Println(); err == nil; {
		_ = unix.Pause() // it always fails
	}
	return errors.New("the guest program does not listen")
}
