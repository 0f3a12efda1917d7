package podruntime

// An isolation is what separates a container from the client: [inRunc] or [inGVisor]. [parse] chooses it, for all of a
// call. The methods are in the order of a container's life.
type isolation interface {
	// underlying returns the path and the arguments of the runtime that does the work.
	underlying() (path string, args []string, err error)

	// keepStateInMemory keeps that runtime's own copies of the specification off the disk.
	keepStateInMemory() error
	// prepare runs before the container's mounts are made.
	prepare(d draft, pod *pod) error
	// enclose makes the last changes to the specification.
	enclose(d draft, pod *pod) error
	// created follows the runtime's create. After an error, the container's ID is free for a sleeper.
	created(name string) error
	// prepareExec precedes the runtime's exec.
	prepareExec()
	// forget undoes created.
	forget(name string) error

	// helperNeeds returns what a helper needs together with the runtime.
	helperNeeds() (memory, processes int64)
	// sleeperMounts creates the files that a sleeper needs for sleeperSign.
	sleeperMounts() ([]mount, error)
	// sleeperSign returns the file in which the client sees [sleeperName].
	sleeperSign(pidFile string) string
}
