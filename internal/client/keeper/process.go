package keeper

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A process is the first one of a container, or a command. It lives as long as the connection of its stand-in.
type process struct {
	id string
	// in is its container.
	in   *container
	spec *specs.Process

	// started is closed after the next two are set, or when the stand-in has gone.
	started   chan struct{}
	confirmed bool
	startErr  error
	once      sync.Once
}

func (p *process) isCommand() bool { return p.id != p.in.id }

func (p *process) markStarted(confirmed bool, err error) {
	p.once.Do(func() { p.confirmed, p.startErr = confirmed, err; close(p.started) })
}

type container struct {
	keeperapi.Container
	id   string
	spec specs.Spec
	main *process

	// removed is closed after the other two are set.
	removed   chan struct{}
	oomKilled bool
	removeErr error
}

// dir is where the container's tree is.
func (c *container) dir() string { return filepath.Join("/containers", c.id) }

// load attaches the tree, and reads the container from it.
func (c *container) load(tree *os.File) error {
	if err := os.MkdirAll(c.dir(), 0o700); err != nil {
		return err
	}
	if err := unix.MoveMount(int(tree.Fd()), "", unix.AT_FDCWD, c.dir(), unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return err
	}
	data, err := os.ReadFile(filepath.Join(c.dir(), keeperapi.ContainerFile))
	if err := errors.Join(err, json.Unmarshal(data, &c.Container), json.Unmarshal(c.Spec, &c.spec)); err != nil {
		return err
	}
	if c.Spec = nil; c.spec.Process == nil || c.spec.Root == nil || c.spec.Linux == nil {
		return errors.New("the container's specification is incomplete")
	}
	// These are about the client.
	c.spec.Hooks, c.spec.Annotations, c.spec.Linux.MountLabel, c.spec.Linux.Sysctl = nil, nil, "", nil
	c.main = c.newProcess(c.id, c.spec.Process)
	return nil
}

func (c *container) newProcess(id string, spec *specs.Process) *process {
	spec.ApparmorProfile, spec.SelinuxLabel = "", ""
	grant(spec, c.Rights)
	return &process{id: id, in: c, spec: spec, started: make(chan struct{})}
}

// isBind is true for the mounts whose source is in the tree.
func isBind(m specs.Mount) bool {
	return m.Type == "bind" || slices.Contains(m.Options, "bind") || slices.Contains(m.Options, "rbind")
}

// runContainer serves [keeperapi.OpCreate], and then the stand-in.
func (k *keeper) runContainer(conn keeperapi.Conn, id string, tree *os.File) {
	c := &container{id: id, removed: make(chan struct{})}
	defer close(c.removed)
	defer detach(c.dir())
	err := c.load(tree)
	if tree.Close(); err == nil {
		err = k.kernel.create(c)
		defer func() { c.oomKilled, c.removeErr = k.kernel.remove(c) }()
	}
	if err != nil {
		reply(conn, keeperapi.Reply{}, err)
		return
	}
	k.mu.Lock()
	k.containers[id], k.processes[id] = c, c.main
	k.mu.Unlock()
	reply(conn, keeperapi.Reply{}, nil)
	k.attend(conn, c.main)
}

// runCommand serves [keeperapi.OpExec], and then the stand-in.
func (k *keeper) runCommand(conn keeperapi.Conn, r keeperapi.Request, file *os.File) {
	var spec specs.Process
	err := json.NewDecoder(file).Decode(&spec)
	k.mu.Lock()
	c := k.containers[r.Container]
	k.mu.Unlock()
	if file.Close(); err == nil && c == nil {
		err = errors.New("the container is not running")
	}
	if err != nil {
		reply(conn, keeperapi.Reply{}, err)
		return
	}
	p := c.newProcess(r.ID, &spec)
	k.mu.Lock()
	k.processes[p.id] = p
	k.mu.Unlock()
	reply(conn, keeperapi.Reply{}, nil)
	<-c.main.started
	k.attend(conn, p)
	forget := time.Duration(0)
	if p.startErr != nil {
		forget = time.Minute // the runtime may not have asked for the reason yet
	}
	time.AfterFunc(forget, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.processes, p.id)
	})
}

// attend serves a stand-in until its process has ended.
func (k *keeper) attend(conn keeperapi.Conn, p *process) {
	defer p.markStarted(false, nil)
	var r keeperapi.Request
	stdio, err := conn.Get(&r)
	if err != nil || r.Op != keeperapi.OpRun || len(stdio) != 3 {
		closeAll(stdio...)
		return
	}
	signals, gone := make(chan unix.Signal, 16), make(chan struct{})
	go func() {
		defer p.markStarted(false, nil)
		defer close(gone)
		for {
			var r keeperapi.Request
			files, err := conn.Get(&r)
			if closeAll(files...); err != nil {
				return
			}
			select {
			case signals <- unix.Signal(r.Signal):
			default:
			}
		}
	}()
	run, err := k.kernel.start(p, [3]*os.File(stdio))
	if p.markStarted(err == nil && run.confirmed(), err); err != nil {
		reply(conn, keeperapi.Reply{Code: runtimespec.StartErrorCode}, nil)
		return
	}
	exit := make(chan int, 1)
	go func() { exit <- run.wait() }()
	for {
		select {
		case code := <-exit:
			reply(conn, keeperapi.Reply{Code: code}, nil)
			return
		case s := <-signals:
			run.signal(s)
		case <-gone:
			run.signal(unix.SIGKILL)
			gone = nil
		}
	}
}

func (k *keeper) awaitStart(id string) (ended bool, err error) {
	k.mu.Lock()
	p := k.processes[id]
	k.mu.Unlock()
	if p == nil {
		return true, nil
	}
	<-p.started
	return !p.confirmed && p.startErr == nil, p.startErr
}

// awaitRemoval serves [keeperapi.OpRemove].
func (k *keeper) awaitRemoval(id string) (r keeperapi.Reply, err error) {
	k.mu.Lock()
	c := k.containers[id]
	k.mu.Unlock()
	if c == nil {
		return r, nil // containerd deletes a container twice
	}
	<-c.removed
	k.mu.Lock()
	delete(k.containers, id)
	delete(k.processes, id)
	r.OOMKilled, r.Empty = c.oomKilled, len(k.containers) == 0
	last := !c.Ephemeral
	for _, other := range k.containers {
		last = last && other.Ephemeral
	}
	k.mu.Unlock()
	if err = c.removeErr; err == nil && last { // the pod's network can end with this container
		err = k.kernel.linger()
	}
	return r, err
}
