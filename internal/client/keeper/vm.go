package keeper

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/guestconn"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/guestapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// vm is a [kernel] that is Linux in qemu. The guest program runs the containers with runc, from the files of virtiofsd.
type vm struct {
	keeperapi.Boot
	guest *guestconn.Conn

	// mu is held while the share changes.
	mu sync.Mutex
	// created has a *guestapi.Process for the ID of each container.
	created sync.Map
}

// answerLimit is for the requests that nobody else would give up.
const answerLimit = 30 * time.Second

// do makes a request. If the guest is lost, it leaves the answer to the end of the keeper, which has the cause.
func (v *vm) do(ctx context.Context, r guestapi.Request, s guestconn.Streams) (code int, err error) {
	if code, err = v.guest.Do(ctx, r, s); errors.Is(err, guestconn.ErrLost) {
		select {}
	}
	return code, err
}

func (v *vm) create(c *container) (err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	p := &guestapi.Process{SubPaths: map[string]guestapi.SubPath{}, Firewall: c.Rights.Has(podkernel.NetAdmin)}
	v.created.Store(c.id, p)
	own := func(name string) string {
		at, failed := export(filepath.Join(c.dir(), name), c.id+"-"+name)
		p.Sources, err = append(p.Sources, at), errors.Join(err, failed)
		return at
	}
	c.spec.Root.Path = own(keeperapi.RootDir)
	for i := range c.spec.Mounts {
		m := &c.spec.Mounts[i]
		name := m.Source
		switch source, shared := c.Sources[name]; {
		case !isBind(*m):
		case !shared:
			m.Source = own(name)
		case source.Held:
			m.Source = filepath.Join(guestapi.HeldDir, source.Name)
			if source.Name == podkernel.SharedMemory.Name {
				m.Options = append(slices.Clone(m.Options), "nosuid", "nodev", "noexec")
			}
		default:
			// It stays until the VM ends, because other containers can have it.
			at, failed := export(filepath.Join(c.dir(), name),
				fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, source.Writable, source.Name))))
			if m.Source, p.Shared, err = at, append(p.Shared, at), errors.Join(err, failed); source.SubPath != "" {
				p.SubPaths[name] = guestapi.SubPath{Volume: at, Path: source.SubPath}
				m.Source = filepath.Join(guestapi.ProcessesDir, c.id, name)
			}
		}
	}
	v.fitToGuest(c)
	p.Spec, _ = json.Marshal(c.spec) // it was decoded before
	return err
}

func (v *vm) remove(c *container) (oomKilled bool, err error) {
	code, err := v.do(context.Background(), guestapi.Request{Op: guestapi.OpRemove, ID: c.id}, guestconn.Streams{})
	if p, ok := v.created.LoadAndDelete(c.id); ok {
		for _, at := range p.(*guestapi.Process).Sources {
			detach(shareDir + at)
		}
	}
	return code == 1, err
}

func (v *vm) linger() error {
	_, err := v.do(context.Background(), guestapi.Request{Op: guestapi.OpLinger}, guestconn.Streams{})
	return err
}

// answer keeps a short output, and fails for a long one.
type answer []byte

func (a *answer) Write(p []byte) (int, error) {
	if *a = append(*a, p...); len(*a) > 4<<10 {
		return 0, guestconn.ErrProtocol
	}
	return len(p), nil
}

// usage decodes the answer. It believes no size that the VM cannot have.
func (a answer) usage(most uint64) (u podkernel.Usage, err error) {
	err = json.Unmarshal(a, &u)
	for _, size := range []*uint64{&u.Memory, &u.WorkingSet, &u.RSS, &u.Cache} {
		*size = min(*size, most)
	}
	return u, err
}

func (v *vm) usage(id string) (u podkernel.Usage, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), answerLimit)
	defer cancel()
	var out answer
	if _, err := v.do(ctx, guestapi.Request{Op: guestapi.OpUsage, ID: id}, guestconn.Streams{Out: &out}); err != nil {
		return u, err
	}
	return out.usage(uint64(v.MemoryMB) << 20)
}

func (v *vm) dial(port int) (*os.File, error) {
	own, other, err := fdsock.Pair(unix.SOCK_STREAM)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	late := time.AfterFunc(answerLimit, cancel)
	defer late.Stop()
	_, _, err = v.begin(ctx, guestapi.Request{Op: guestapi.OpDial, Port: port}, guestconn.Streams{In: own, Out: own},
		func() { cancel(); own.Close() })
	if err != nil {
		return nil, errors.Join(err, other.Close())
	}
	return other.File, nil
}

// afterSign passes on the output of a request, except for its first byte.
type afterSign struct {
	out  io.Writer
	sign chan byte
	seen bool
}

func (w *afterSign) Write(p []byte) (int, error) {
	data := p
	if !w.seen && len(p) > 0 {
		w.seen, data = true, p[1:]
		w.sign <- p[0]
	}
	_, err := w.out.Write(data)
	return len(p), err
}

// begin makes a request whose first byte of output says that it has begun, and waits for that. The channel gets the exit
// code. finish is called at the end, in any case.
func (v *vm) begin(
	ctx context.Context, r guestapi.Request, s guestconn.Streams, finish func(),
) (sign byte, _ <-chan int, _ error) {
	out := &afterSign{out: s.Out, sign: make(chan byte, 1)}
	s.Out = out
	exit, refused := make(chan int, 1), make(chan error, 1)
	go func() {
		code, err := v.do(ctx, r, s)
		finish()
		switch {
		case !out.seen && err != nil:
			refused <- err
		case !out.seen:
			refused <- guestconn.ErrProtocol
		case err != nil:
			exit <- 128 + int(unix.SIGKILL)
		default:
			exit <- code
		}
	}()
	select {
	case sign := <-out.sign:
		return sign, exit, nil
	case err := <-refused:
		return 0, nil, err
	}
}

// vmProcess is a process in the guest. The keeper copies its streams.
type vmProcess struct {
	vm   *vm
	id   string
	sign byte
	exit <-chan int
	// terminal is that of the stand-in, or nil.
	terminal *os.File
	sizes    chan guestapi.Size
}

// lossy drops what its file does not take. A stream that has lost its reader must not end the request.
type lossy struct{ file *os.File }

func (w lossy) Write(p []byte) (int, error) { _, _ = w.file.Write(p); return len(p), nil }

func (v *vm) start(own *process, stdio [3]*os.File) (_ running, err error) {
	r := guestapi.Request{Op: guestapi.OpRun, ID: own.id, Terminal: own.spec.Terminal, Signal: int(unix.SIGKILL)}
	if created, _ := v.created.Load(own.id); own.isCommand() {
		fitProcess(own.spec)
		spec, _ := json.Marshal(own.spec) // it was decoded before
		r.Process = &guestapi.Process{Container: own.in.id, Spec: spec}
	} else {
		r.Process = created.(*guestapi.Process)
	}
	p := &vmProcess{vm: v, id: own.id, sizes: make(chan guestapi.Size, 1)}
	if r.Terminal {
		p.terminal, err = rawTerminal(stdio)
		stdio = [3]*os.File{p.terminal, p.terminal, p.terminal}
	} else {
		for i := range stdio {
			var failed error
			stdio[i], failed = fdsock.Pollable(stdio[i])
			err = errors.Join(err, failed)
		}
	}
	if err != nil {
		closeAll(stdio[:]...)
		return nil, err
	} else if r.Terminal {
		p.signal(unix.SIGWINCH)
	}
	streams := guestconn.Streams{In: stdio[0], Out: lossy{stdio[1]}, Err: lossy{stdio[2]}, Sizes: p.sizes}
	p.sign, p.exit, err = v.begin(context.Background(), r, streams, func() { closeAll(stdio[:]...) })
	return p, err
}

func (p *vmProcess) confirmed() bool { return p.sign == guestapi.SignRuns }

func (p *vmProcess) signal(s unix.Signal) {
	if p.terminal == nil || s != unix.SIGWINCH {
		r := guestapi.Request{Op: guestapi.OpKill, ID: p.id, Signal: int(s)}
		_, _ = p.vm.do(context.Background(), r, guestconn.Streams{}) // the exit shows the effect
		return
	}
	select {
	case <-p.sizes: // only the latest one counts
	default:
	}
	size := sizeOf(p.terminal)
	p.sizes <- guestapi.Size{Width: size.Col, Height: size.Row}
}

func (p *vmProcess) wait() int { return <-p.exit }
