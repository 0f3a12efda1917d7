package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync/atomic"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskunpack"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/transfer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// uploadPatience is how long an upload may send nothing. It has one of its namespace's downloads meanwhile.
const uploadPatience = time.Minute

// An uploadPort brings the connections of port-forward to the request that prepares the VM.
type uploadPort struct {
	// open is true from the first wait for a disk until the VM has it.
	open   atomic.Bool
	conns  chan net.Conn
	orders chan uploadOrder
}

// An uploadOrder lets one command send a disk.
type uploadOrder struct {
	transfer.Trial
	// wanted ends when the leader hangs up.
	wanted context.Context
	result chan<- error
}

// expect returns when the VM has the disk of an order.
func (u *uploadPort) expect(ctx context.Context, t transfer.Trial) error {
	if !u.open.Load() {
		return errors.New("the VM does not wait for a disk")
	}
	result := make(chan error, 1)
	select {
	case u.orders <- uploadOrder{t, ctx, result}:
		return <-result
	case <-time.After(uploadPatience):
		return errors.New("the VM is still busy with an earlier upload: try again")
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (u *uploadPort) dial(ctx context.Context) (halfCloser, error) {
	user, agent := net.Pipe()
	select {
	case u.conns <- agent:
		return pipeEnd{user}, nil
	case <-time.After(time.Second):
		return nil, errors.New("another upload is running, or the last one has just failed: try again")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// pipeEnd ends both directions at once. The user sends nothing after the file, so an end of its input is a hangup.
type pipeEnd struct{ net.Conn }

func (p pipeEnd) CloseWrite() error { return p.Close() }

// An upload prepares a VM whose root disk a user sends.
type upload struct {
	agent   *Agent
	vm      *podVM
	log     string
	machine vmspec.Machine
}

// await returns when the VM has its disk. A failed upload is the user's to repeat, so it causes no back-off.
func (u upload) await(ctx context.Context) error {
	port := &u.vm.uploads
	port.open.Store(true)
	u.agent.runs.pullEvents(u.log)("AwaitingUpload", "The VM waits for its disk from kubectl nomad vm create --disk-file")
	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case conn := <-port.conns:
			_ = conn.SetDeadline(time.Now().Add(time.Second)) // it fails only if the user has gone
			vmupload.Greet(conn)
			_ = conn.Close() // a pipe has no errors
		case order := <-port.orders:
			err := u.serve(ctx, order)
			done := err == nil || u.vm.hasRootDisk() // after an error, another part of the machine has failed
			port.open.Store(!done)
			if order.result <- err; done {
				return err
			}
		}
	}
}

// serve makes the root disk from the file of an order, once that is confirmed.
func (u upload) serve(ctx context.Context, order uploadOrder) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(order.wanted, cancel)()
	var disk *os.File
	var discard func()
	err := vmupload.ErrNoFile
	for errors.Is(err, vmupload.ErrNoFile) { // another command has only looked
		select {
		case <-ctx.Done():
			return ctx.Err()
		case conn := <-u.vm.uploads.conns:
			stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
			disk, discard, err = u.receive(ctx, impatientConn{conn}, order.Once)
			if !errors.Is(err, vmupload.ErrCut) && !errors.Is(err, vmupload.ErrNoFile) && ctx.Err() == nil {
				_ = conn.SetWriteDeadline(time.Now().Add(uploadPatience)) // it fails only if the user has gone
				vmupload.Answer(conn, err)
			}
			stop()
			_ = conn.Close() // a pipe has no errors
		}
	}
	if err != nil {
		return err
	}
	defer discard()
	if err := order.Prepared(time.Time{}); err != nil {
		return err
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-order.Confirmed:
	}
	machine, root := u.machine, *u.machine.Root
	root.Base, machine.Root = disk.Name(), &root
	return u.vm.Prepare(ctx, machine)
}

// receive returns the user's file as a disk that qemu can read. It has one of the namespace's downloads until discard.
func (u upload) receive(ctx context.Context, conn net.Conn, order string) (_ *os.File, discard func(), _ error) {
	file, size, err := vmupload.Accept(conn, order)
	if err != nil {
		return nil, nil, err
	}
	release, err := u.agent.shares().downloads.Acquire(ctx, tenant.Of(ctx), 1)
	if err != nil {
		return nil, nil, err
	}
	root := u.machine.Root
	cache := u.agent.vms.images.For(diskunpack.Request{Disk: diskSize(root.SizeMB), Events: u.agent.runs.pullEvents(u.log)})
	disk, remove, err := cache.Borrow(ctx, file, size)
	if err != nil {
		release()
		return nil, nil, fmt.Errorf("the file: %w", err)
	}
	discard = func() { remove(); release() }
	if err := checkDiskArch(disk, root.Image); err != nil {
		discard()
		return nil, nil, err
	}
	return disk, discard, nil
}

func (m *podVM) hasRootDisk() bool { return exists(m.path(vmspec.RootDisk)) }

type impatientConn struct{ net.Conn }

func (c impatientConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(uploadPatience)) // Read reports a closed pipe
	return c.Conn.Read(p)
}
