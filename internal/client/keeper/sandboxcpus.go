package keeper

import (
	"cmp"
	"errors"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// cpusFor returns how many CPUs gVisor shows for a limit in millicores, or 0 for all. It is the rule of runsc's flag
// cpu-num-from-quota: with one CPU, some programs turn off their locks.
func cpusFor(limit int64) int {
	if limit <= 0 {
		return 0
	}
	return int(max((limit+999)/1000, 2))
}

// createWithCPUs runs `runsc create` so that gVisor has at most the given number of CPUs. Without a cgroup of its own,
// gVisor counts the cores on which it may start. So it starts on that many, and then gets all of them back.
//
// The caller must be the first process of a PID namespace, with its own /proc.
func createWithCPUs(create *exec.Cmd, cpus int) error {
	var few, every unix.CPUSet
	if unix.SchedGetaffinity(0, &few) != nil || cpus == 0 || few.Count() <= cpus {
		return create.Run()
	}
	for _, cpu := range rand.Perm(8 * int(unsafe.Sizeof(few))) { // sandboxes that start together get different ones
		if every.Set(cpu); few.Count() > cpus {
			few.Clear(cpu)
		}
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.SchedSetaffinity(0, &few); err != nil {
		return create.Run() // Nomad has just reserved these
	}
	return cmp.Or(create.Run(), setAllAffinities(&every))
}

// setAllAffinities is for all threads of the PID namespace. Their cpuset still applies.
func setAllAffinities(to *unix.CPUSet) error {
	done := map[string]bool{}
	for known := -1; known < len(done); { // a thread can start another one before its turn
		known = len(done)
		threads, _ := filepath.Glob("/proc/[0-9]*/task/*") // the pattern is valid
		for _, thread := range threads {
			id, _ := strconv.Atoi(filepath.Base(thread)) // all names are numbers
			if !done[thread] {
				if err := unix.SchedSetaffinity(id, to); err != nil && !errors.Is(err, unix.ESRCH) {
					return err
				}
			}
			done[thread] = true
		}
	}
	return nil
}
