// Package kvmstate notices the events on a client after which KVM may have begun or ceased to work.
package kvmstate

import (
	"crypto/sha256"
	"fmt"
	"os"
	"time"
)

// failures has the minute of the last failed start. So the VMs of all pods together cause one test a minute at most.
const failures = "/run/nomad-kubelet/kvm-failed"

// Now returns a text that changes with a boot, with /dev/kvm, and after a failed start.
func Now() string {
	// Each of these can be missing.
	boot, _ := os.ReadFile("/proc/sys/kernel/random/boot_id")
	failed, _ := os.ReadFile(failures)
	_, noDevice := os.Stat("/dev/kvm")
	_, noModule := os.Stat("/sys/class/misc/kvm") // udev can keep the device without it
	return fmt.Sprintf("%.6x", sha256.Sum256(fmt.Append(nil, boot, failed, noDevice == nil, noModule == nil)))
}

// Starting precedes the start of a qemu with KVM. The result must be called once, and works in any root directory.
func Starting() (done func(failed bool)) {
	f, _ := os.OpenFile(failures, os.O_WRONLY|os.O_CREATE, 0o600) // after an error, the client keeps its result
	return func(failed bool) {
		if failed {
			_, _ = fmt.Fprint(f, time.Now().Unix()/60) // after an error, the client keeps its result
		}
		_ = f.Close() // f can be nil, and nothing is buffered
	}
}
