// Package netdial opens connections in other network namespaces.
package netdial

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"

	"github.com/vishvananda/netns"
)

// Namespace is a network namespace. A nil *Namespace means the namespace of this process.
type Namespace struct{ file *os.File }

// Open opens the network namespace of a file such as /proc/PID/ns/net. The kernel keeps the namespace at least until
// Close, even if the file is deleted.
func Open(path string) (*Namespace, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("network namespace: %w", err)
	}
	return &Namespace{file}, nil
}

// Close releases the namespace. Connections stay open. A concurrent Do fails, or still runs in this namespace.
func (n *Namespace) Close() error {
	if n == nil {
		return nil
	}
	return n.file.Close()
}

// Do calls f in the namespace. Sockets that f creates belong to the namespace, even after Do returns. Goroutines that f
// starts run outside the namespace.
func (n *Namespace) Do(f func() error) error {
	if n == nil {
		return f()
	}
	done := make(chan error, 1)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread ends with this goroutine
		if err := n.enter(); err != nil {
			done <- fmt.Errorf("enter the network namespace: %w", err)
			return
		}
		done <- f()
	}()
	return <-done
}

// enter moves the calling thread into the namespace. Meanwhile the descriptor stays open, so that no other namespace
// can get its number.
func (n *Namespace) enter() error {
	raw, err := n.file.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) { err = netns.Set(netns.NsHandle(fd)) })
	return errors.Join(closed, err)
}

// Dial runs the given function in the namespace. The function must create its socket in the calling goroutine. So it
// must not use a [net.Dialer] that tries two addresses in parallel.
func (n *Namespace) Dial(dial func() (net.Conn, error)) (conn net.Conn, err error) {
	err = n.Do(func() (err error) {
		conn, err = dial()
		return err
	})
	return conn, err
}
