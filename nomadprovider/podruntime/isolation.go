package podruntime

import "github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"

// An isolation is what separates a container from the client: [inRunc], [inKernel] or [inGVisor]. It is chosen once
// for a call. The methods are in the order of a container's life.
type isolation interface {
	// underlying returns the path and the arguments of the runtime that does the work.
	underlying() (path string, args []string, err error)

	// admit is the first step for a container that may start.
	admit(d draft, pod *pod) error
	// holdClaims says how long the locks of the claims last, and whether a failed start may release them.
	holdClaims(*claimlock.Holder) (releasable bool)
	// keepStateInMemory keeps that runtime's own copies of the specification off the disk.
	keepStateInMemory() error
	// prepare runs before the container's mounts are made.
	prepare(d draft, pod *pod) error
	// enclose makes the last changes to the specification.
	enclose(d draft, pod *pod) error
	// created follows the runtime's create. After an error, the container's ID is free for a sleeper.
	created(name string) error
	// describe adds to the metadata of a created container.
	describe(*metadata)
	// started follows the runtime's start. It returns nil only if the program runs. Otherwise the container ends.
	started(metadata) error
	// prepareExec precedes the runtime's exec.
	prepareExec()
	// execute passes the process of a pod's command on.
	execute(process object, m metadata) error
	// ended precedes the runtime's delete.
	ended(metadata) (oomKilled bool, err error)

	// helperNeeds returns what a helper needs together with the runtime.
	helperNeeds() (memory, processes int64)
	// sleeperMounts creates the files that a sleeper needs for sleeperSign.
	sleeperMounts() ([]mount, error)
	// sleeperSign returns the file in which the client sees [sleeperName].
	sleeperSign(pidFile string) string
}
