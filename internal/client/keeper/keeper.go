// Package keeper owns the kernel of one pod: gVisor, or a VM. See docs/design/pod-kernels.md.
//
// It has no mounts of the volumes of other pods. It and its kernel are in one cgroup with the pod's limits. It holds
// the locks of the pod's claims, because a kernel keeps what it has once got.
//
// The keeper is the first process of its own PID namespace, and has its own mounts. So it cleans up nothing at its end:
// it exits, and the client's kernel takes all that it has started.
//
// # A container's life
//
//  1. At create, the runtime starts the keeper if the pod has none. While the kernel boots, a sleeper waits.
//  2. The runtime collects the container's root and mounts in a detached tree of mounts, and passes that to the keeper.
//  3. runc starts the stand-in, as nobody in an empty root. It passes its streams and signals to the keeper.
//  4. The call start returns when the kernel has confirmed the start, or has failed. So StartError and probes work as
//     with runc.
//  5. The stand-in exits with the code of the process. If it is killed, the keeper kills the process.
//  6. The call delete returns when the kernel has removed the container, and has sent the data of the last one.
//
// Each record of a run names its keeper. A run of another keeper does not count for the start order, as after a reboot.
// That is why init containers run again.
//
// # Limits
//
// The pod's CPU limit begins after the boot. While the runtime waits for the boot, or for the start or the removal of a
// container, the kernel has at least an ordinary CPU weight. The keeper ends if the kernel takes longer than this:
//   - 5 minutes for the boot
//   - 1 minute each for the creation of a container, its start, and a ping, which the keeper sends every 20 seconds
//   - 20 seconds for the removal of a container
//   - 2 seconds for anything after the pod's grace period
//
// A call of runsc for statistics or for a signal is killed after 30 seconds.
//
// # gVisor
//
// The first container in gVisor holds the kernel, answers the pings, and confirms starts. It also relays the
// connections of port-forward, and gets a socket from the keeper for each. "runsc port-forward" drops the data for a
// slow reader, and a large answer can make gVisor panic.
//
// gVisor has no cgroup of its own from which it could learn the limits. So the runtime mounts a file with each
// container's quota over cpu.cfs_quota_us, and sandboxcpus.go sets the number of CPUs.
//
// The steps of a sandbox's start follow each other: the keeper starts, gVisor boots, runc starts the stand-in, runsc
// starts the container, and the start is confirmed. Starting the stand-in during the boot would save about 50 ms, but a
// failed boot would then count as a crash of the container.
//
// gVisor shares sockets, FIFOs and locks only within one of its own file systems. The alternative is to let it open the
// client's sockets, which we never do. So it holds an emptyDir that containers use at the same time in a tmpfs. If the
// volume is on disk, the data is in one file of the client's directory, and counts for the disk limit.
//
// gVisor lets each raw socket change its firewall. So runsc gets --net-raw only in the calls for a container that adds
// NET_RAW. What such a socket sends passes the same filters on the client as the packets of a VM.
//
// # The VM
//
// The keeper builds an initial RAM disk from the guest program and the modules for virtio. The guest's root is the
// share of virtiofsd: a read-only tmpfs with the client's runc, modprobe and modules, and a mount for each root and
// volume. virtiofsd stores the guest's "trusted" attributes as "user" ones, so that an overlay works.
package keeper

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// A kernel runs the containers of a pod. It is hostile, so any method can hang. The runtime then kills the keeper.
type kernel interface {
	boot() error
	// create takes a container whose tree is at its directory.
	create(c *container) error
	// start returns when the process has started, or has already ended. It takes the files.
	start(p *process, stdio [3]*os.File) (running, error)
	// remove ends what is left of a container.
	remove(c *container) (oomKilled bool, err error)
	// linger is [podkernel.AwaitSent].
	linger() error
	usage(id string) (podkernel.Usage, error)
	// dial returns a connection to a port on localhost.
	dial(port int) (*os.File, error)
}

// running is a process in a kernel.
type running interface {
	// confirmed is false if the process has ended before its program was seen to run.
	confirmed() bool
	signal(unix.Signal)
	// wait returns the exit code.
	wait() int
}

// bootPatience is how long a new container waits for the kernel. Docker holds up other work meanwhile.
const bootPatience = 5 * time.Second

// podNetwork is the path of the pod's network namespace.
var podNetwork = fmt.Sprint("/proc/self/fd/", keeperapi.NetworkFD)

type keeper struct {
	kernel kernel
	// booted is closed after bootErr is set.
	booted  chan struct{}
	bootErr error

	mu         sync.Mutex
	processes  map[string]*process
	containers map[string]*container
}

// lose ends the keeper, because a part of its kernel has ended or failed. See [keeperapi.Keeper.Cause].
func lose(cause any) {
	fmt.Fprintf(os.Stderr, "%.1500v\n", cause)
	os.Exit(1)
}

// Run is the main function of the keeper. It returns only if it cannot begin.
func Run() error {
	if os.Getpid() != 1 {
		return errors.New("only the runtime can start a keeper")
	}
	// The memory is the pod's.
	runtime.GOMAXPROCS(min(runtime.NumCPU(), 2))
	debug.SetGCPercent(50)
	listener := fdsock.Adopt(keeperapi.ListenerFD)
	var b keeperapi.Boot
	if err := json.NewDecoder(os.Stdin).Decode(&b); err != nil {
		return err
	}
	go func() {
		for pause := []unix.PollFd{{Fd: keeperapi.PauseFD, Events: unix.POLLIN}}; pause[0].Revents == 0; {
			_, _ = unix.Poll(pause, -1) // a signal can interrupt it
		}
		lose("the pause container has ended")
	}()
	k := &keeper{
		kernel: &vm{Boot: b}, booted: make(chan struct{}), processes: map[string]*process{}, containers: map[string]*container{},
	}
	if b.Runsc != "" {
		k.kernel = &sandbox{Boot: b}
	}
	go func() {
		if k.bootErr = raiseFence(b); k.bootErr == nil {
			k.bootErr = k.kernel.boot()
		}
		close(k.booted)
	}()
	for {
		if conn, err := listener.Accept(); err == nil {
			go k.serve(keeperapi.Conn{Socket: conn})
		} else {
			time.Sleep(100 * time.Millisecond) // descriptors can run out
		}
	}
}

// reply sends the answer to a request, with the start of an error.
func reply(conn keeperapi.Conn, r keeperapi.Reply, err error, files ...*os.File) {
	if r.Version = keeperapi.Version; err != nil {
		r.Error = fmt.Sprintf("%.1500s", err)
	}
	_ = conn.Put(r, files...) // fails if the caller has gone
}

func (k *keeper) serve(conn keeperapi.Conn) {
	defer conn.Close()
	var r keeperapi.Request
	files, err := conn.Get(&r)
	defer closeAll(files...)
	if err != nil {
		return
	}
	select {
	case <-k.booted:
	case <-time.After(bootPatience):
		reply(conn, keeperapi.Reply{Booting: true}, nil)
		return
	}
	var answer keeperapi.Reply
	switch {
	case k.bootErr != nil:
		err = fmt.Errorf("start the pod's kernel: %w", k.bootErr)
		if r.Op == keeperapi.OpCreate {
			defer lose(err) // the pod has got the reason, and the next attempt needs a new keeper
		}
	case r.Op == keeperapi.OpCreate && len(files) == 1:
		k.runContainer(conn, r.ID, files[0])
		return
	case r.Op == keeperapi.OpExec && len(files) == 1:
		k.runCommand(conn, r, files[0])
		return
	case r.Op == keeperapi.OpStarted:
		answer.Ended, err = k.awaitStart(r.ID)
	case r.Op == keeperapi.OpRemove:
		answer, err = k.awaitRemoval(r.ID)
	case r.Op == keeperapi.OpUsage:
		answer.Usage, err = k.kernel.usage(r.ID)
	case r.Op == keeperapi.OpDial:
		var socket *os.File
		if socket, err = k.kernel.dial(r.Port); err == nil {
			defer socket.Close()
			reply(conn, keeperapi.Reply{}, nil, socket)
			return
		}
	default:
		err = fmt.Errorf("the pod's keeper is too old for the request %q: create the pod again", r.Op)
	}
	reply(conn, answer, err)
}

func closeAll(files ...*os.File) {
	for _, f := range files {
		_ = f.Close() // fails for a nil or closed file
	}
}
