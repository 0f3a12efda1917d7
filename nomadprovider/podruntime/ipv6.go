package podruntime

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// podDevice is the name that Nomad gives to the device of a pod's network.
const podDevice = "eth0"

// setUpIPv6 gives the pod's network namespace the settings of a new one, which a kubelet keeps. Docker before 26 turns
// IPv6 off there, even for the loopback device. Only [podDevice] stays without it, because no policy covers IPv6.
//
// setUpIPv6 acts once for a namespace, before its first container. So the pod's sysctls win, and so does what a
// container changes. allocation is the directory of the pod's allocation.
func (p *pod) setUpIPv6(allocation string) error {
	if p.proc == "" {
		return nil
	}
	namespace := filepath.Join(p.proc, "ns/net")
	ofPod, err := os.Stat(namespace)
	if err != nil {
		return err
	}
	// A job can join a container that has the client's network.
	if own, err := os.Stat("/proc/thread-self/ns/net"); err != nil || os.SameFile(own, ofPod) {
		return err
	}
	dir, err := sandboxDir(allocation)
	if err != nil {
		return err
	}
	// The name has the pause container's process, because Nomad can replace that without the agent.
	done, err := os.OpenFile(filepath.Join(dir, "ipv6."+filepath.Base(p.proc)), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer done.Close() // also releases the lock
	if err := unix.Flock(int(done.Fd()), unix.LOCK_EX); err != nil {
		return err
	}
	if info, err := done.Stat(); err != nil || info.Size() > 0 {
		return err
	}
	if err := within(namespace, "net", unix.CLONE_NEWNET, switchIPv6); err != nil {
		return err
	}
	return done.Truncate(1)
}

// switchIPv6 does the work of [pod.setUpIPv6] in the current namespace.
func switchIPv6() error {
	addresses, err := os.ReadFile("/proc/thread-self/net/if_inet6")
	if errors.Is(err, fs.ErrNotExist) {
		return nil // the kernel has no IPv6
	} else if err != nil {
		return err
	}
	disable := func(device, value string) error {
		return os.WriteFile("/proc/sys/net/ipv6/conf/"+device+"/disable_ipv6", []byte(value), 0)
	}
	// "all" also sets each device, and the default for new ones.
	if err := disable("all", "0"); err != nil || hasAssignedIPv6(string(addresses)) {
		return err
	}
	if err := disable(podDevice, "1"); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// hasAssignedIPv6 reports whether the pod's CNI network has given it an IPv6 address. table is /proc/net/if_inet6.
func hasAssignedIPv6(table string) bool {
	for line := range strings.Lines(table) {
		const scope, flags, device, global = 3, 4, 5, "00"
		if f := strings.Fields(line); len(f) > device && f[device] == podDevice && f[scope] == global {
			if bits, _ := strconv.ParseUint(f[flags], 16, 32); bits&unix.IFA_F_PERMANENT != 0 { // 0 after an error
				return true
			}
		}
	}
	return false
}
