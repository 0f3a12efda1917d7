package podruntime

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/memcgroup"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/standin"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podtime"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/procstart"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// inKernel is the [isolation] of a container in its pod's own kernel. On the client, runc runs only helpers: the sleeper,
// and a stand-in for each process. The keeper does the rest. See docs/design/pod-kernels.md.
type inKernel struct {
	inRunc
	// runsc is the path of gVisor's runtime. Without it, the pod is a VM, and vmKernel is the value of vmpod.Flag.
	runsc, vmKernel string
	// keeper is set during create. Until [inKernel.admit], it is the one for which the container got its permission.
	keeper keeperapi.Keeper
}

// The pod's kernel is hostile, so each wait for it has a limit. See also [startLimit] and [inKernel.ask].
const (
	// removeLimit is when a kernel is killed that still has an ended container. Docker waits 30 seconds.
	removeLimit = 20 * time.Second
	// endLimit is how long its processes then get to end.
	endLimit = 5 * time.Second
	// hurryAfter is when a kernel that boots, starts a container or removes one gets an ordinary CPU weight for the rest
	// of that. With the weight of a pod without requests, it would miss the limits beside busy pods.
	hurryAfter = time.Second
)

// What the stand-ins of a container and of all its commands need.
const standInMemory, standInProcesses = 256 << 20, 4096

// The files in the bundle directory.
const (
	// kernelFile exists if the container belongs to a pod with its own kernel.
	kernelFile = "pod-kernel"
	// ownSpecFile is the container's specification, if [specFile] is that of its stand-in.
	ownSpecFile = "pod-config.json"
)

// errNotYet means that the container must try again soon, and that nothing is wrong with it.
var errNotYet = errors.New("the pod's kernel is not ready")

var errLost = errors.New("the pod's kernel has ended")

var errSilent = errors.New("the pod's kernel does not answer")

func (c *inKernel) holdClaims(h *claimlock.Holder) (releasable bool) {
	h.PID = c.keeper.PID() // a kernel keeps what it has once got
	return false
}

// gVisor has its own /proc and /sys. Both kinds of kernels have their own network stack.
func (c *inKernel) prepare(d draft, _ *pod) error {
	if c.runsc != "" {
		return nil
	}
	return maskPaths(d.spec)
}

// enclose gives the container to the keeper, and leaves the specification of its stand-in.
func (c *inKernel) enclose(d draft, _ *pod) error {
	tree, err := c.stage(d)
	if err != nil {
		return err
	}
	defer tree.Close()
	for booting := true; booting; {
		conn, reply, err := c.ask(c.keeper, keeperapi.Request{Op: keeperapi.OpCreate, ID: c.id}, startLimit, tree)
		if booting = reply.Booting; err != nil || booting {
			conn.Close()
		}
		switch {
		case err != nil:
			return err
		case !booting:
			c.pass(conn)
		case !d.want.Once || podruns.System.StartsBlocked(d.meta.Name): // otherwise, no sleeper can wait
			return errNotYet
		}
	}
	if d.want.Allocation == "" { // an ephemeral container comes later, maybe with another configuration
		err = c.keeper.Cgroup().LimitCPU(d.want.Kernel.Pod.CPULimit)
	}
	spec := filepath.Join(c.bundle, specFile)
	if err := errors.Join(err, d.spec.write(spec), os.Rename(spec, filepath.Join(c.bundle, ownSpecFile)), withoutCPULimit(d.spec)); err != nil {
		return err
	}
	return c.writeHelper(d.spec, d.process, nil, standInMemory, standInProcesses, standin.Command)
}

// withoutCPULimit is for a stand-in. It runs nothing of the pod, and the limit would delay each command twice.
func withoutCPULimit(spec object) error {
	linux, resources, cpu := object{}, object{}, object{}
	err := errors.Join(spec.get("linux", &linux), linux.get("resources", &resources), resources.get("cpu", &cpu))
	cpu.keep("shares", "cpus", "mems")
	return errors.Join(err, resources.set("cpu", cpu), linux.set("resources", resources), spec.set("linux", linux))
}

// pass gives a connection to the stand-in that runc starts.
func (c *call) pass(conn keeperapi.Conn) {
	c.files = []*os.File{conn.File}
	c.args = slices.Insert(c.args, slices.Index(c.args, c.command)+1, "--preserve-fds", "1")
}

func (c *inKernel) describe(m *metadata) {
	m.Keeper, m.OOMCounter = c.keeper, memcgroup.OOMCounter(strconv.Itoa(c.keeper.PID()))
	m.EarlierOOMKills, _ = memcgroup.OOMKills(m.OOMCounter) // fails if the keeper has just ended
}

// started ends a kernel that does not answer, because it could start the program at any later time.
func (c *inKernel) started(m metadata) error {
	reply, err := c.awaitStart(m.Keeper, c.id)
	switch {
	case errors.Is(err, errSilent):
		const cause = "it has not started a container in time. A small resources.limits.cpu can be the cause"
		c.warn(m.Keeper.End(cause, endLimit))
		return fmt.Errorf("%w: %s", errLost, cause)
	case errors.Is(err, errLost), reply.Ended, reply.Booting:
		return procstart.ErrEnded // the stand-in tells how
	}
	return err
}

func (c *inKernel) awaitStart(k keeperapi.Keeper, id string) (keeperapi.Reply, error) {
	conn, reply, err := c.ask(k, keeperapi.Request{Op: keeperapi.OpStarted, ID: id}, startLimit)
	conn.Close()
	return reply, err
}

// execute runs a command with a stand-in of its own. It returns only after a failure.
func (c *inKernel) execute(process object, m metadata) error {
	own, err := inMemoryFile(process)
	if err != nil {
		return err
	}
	id := fmt.Sprintf("command-%d-%d", os.Getpid(), time.Now().UnixNano())
	conn, _, err := c.ask(m.Keeper, keeperapi.Request{Op: keeperapi.OpExec, ID: id, Container: c.id}, startLimit, own)
	if err != nil {
		return err
	}
	c.pass(conn)
	if err := helperProcess(process, standin.Command); err != nil {
		return err
	}
	if err := errors.Join(process.write(c.process), c.runNext(), conn.Close()); err != nil {
		return err
	}
	if reply, _ := c.awaitStart(m.Keeper, id); reply.Err() != nil { // after any other error, the stand-in tells the end
		return reply.Err()
	}
	os.Exit(0)
	return nil
}

// ended returns when the kernel has nothing left of the container, or has ended itself. Docker reports the exit after
// that. The kernel of a pod that stops ends with its last container.
func (c *inKernel) ended(m metadata) (oomKilled bool, err error) {
	k := m.Keeper
	if k.ID == "" {
		return false, nil // a sleeper
	}
	conn, reply, err := c.ask(k, keeperapi.Request{Op: keeperapi.OpRemove, ID: c.id}, removeLimit)
	conn.Close()
	switch {
	case errors.Is(err, errLost):
		err = k.End(k.Cause(), endLimit)
	case err != nil:
		err = k.End("it has not removed a container: "+err.Error(), endLimit)
	case reply.Empty && podruns.System.StartsBlocked(k.Allocation):
		err = k.End("the pod has stopped", endLimit)
	}
	kills, _ := memcgroup.OOMKills(m.OOMCounter) // the cgroup stays as long as the allocation
	return reply.OOMKilled || kills > m.EarlierOOMKills, err
}

// ask makes a request, and waits for the reply until the limit. If the pod's grace period is over, it waits only for
// [podtime.MinimumGrace]. The caller closes the connection.
func (c *inKernel) ask(
	k keeperapi.Keeper, r keeperapi.Request, limit time.Duration, files ...*os.File,
) (conn keeperapi.Conn, reply keeperapi.Reply, err error) {
	if conn, err = k.Ask(r, files...); err != nil {
		return conn, reply, fmt.Errorf("%w: %s", errLost, k.Cause())
	}
	var hurried time.Duration
	defer func() {
		if hurried > 0 {
			c.warn(k.Cgroup().Relax())
		}
	}()
	for begun := time.Now(); ; {
		// A command is the pod's own work. Another call can have relaxed the weight.
		if waited := time.Since(begun); r.ID == c.id && waited > hurried+hurryAfter {
			hurried = waited
			c.warn(k.Cgroup().Hurry())
		}
		_ = conn.SetReadDeadline(time.Now().Add(100 * time.Millisecond)) // Get reports a closed socket
		switch _, err = conn.Get(&reply); {
		case err == nil:
			return conn, reply, reply.Err()
		case !errors.Is(err, os.ErrDeadlineExceeded):
			return conn, reply, fmt.Errorf("%w: %s", errLost, k.Cause())
		}
		deadline, _ := podruns.System.Deadline(k.Allocation) // without it, the limit applies
		late := !deadline.End.IsZero() && time.Now().After(deadline.End)
		if waited := time.Since(begun); waited > limit || late && waited > podtime.MinimumGrace {
			return conn, reply, errSilent
		}
	}
}
