package standin

import (
	"encoding/binary"
	"io"
	"math"
	"os"
	"os/signal"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/fdsock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/procstart"
)

// The requests for [Hold]. Linger waits until the pod's data is sent.
const Ping, Linger = 'p', '\n'

// These requests come with a socket of their own. On that, [Hold] reads a number of four bytes in big-endian order, and
// answers with a byte that is 0 or an errno.
const (
	// Await takes the ID of a process, and is [procstart.Await].
	Await = 'a'
	// Dial takes a port. After the answer, the socket is the connection.
	Dial = 'd'
)

// Hold is the first process in gVisor, which lives as long as this one. Its input is a non-blocking socket, on which it
// answers each byte with a byte.
func Hold() int {
	signal.Ignore() // this also reaps the orphans of containers that share their processes
	for keeper := (fdsock.Socket{File: os.Stdin}); ; {
		request, files, err := keeper.Receive(make([]byte, 1))
		if err != nil {
			return 1
		}
		if request[0] == Linger {
			podkernel.AwaitSent()
		}
		for _, f := range files {
			go serve(request[0], f)
		}
		if _, err := keeper.Write(request); err != nil {
			return 1
		}
	}
}

func serve(request byte, f *os.File) {
	f, err := fdsock.Pollable(f)
	if err != nil {
		return
	}
	defer f.Close()
	var number uint32
	if binary.Read(f, binary.BigEndian, &number) != nil {
		return
	}
	answer := func(e syscall.Errno) { _, _ = f.Write([]byte{byte(e)}) } // fails if the caller has gone
	switch request {
	case Await:
		if procstart.Await(int(number), math.MaxInt64) != nil { // the runtime has the limit
			answer(syscall.ESRCH)
			return
		}
		answer(0)
	case Dial:
		conn, err := fdsock.DialLocal(int(number))
		errno, _ := err.(syscall.Errno) // it has no other kind
		if answer(errno); err == nil {
			relay(fdsock.Socket{File: f}, conn)
		}
	}
}

// relay copies in both directions until the server has ended its output, or that finds the caller gone.
func relay(caller, server fdsock.Socket) {
	defer server.Close()
	go func() {
		_, _ = io.Copy(struct{ io.Writer }{server}, struct{ io.Reader }{caller}) // the other direction gets the error, too
		_ = server.CloseWrite()
	}()
	_, _ = io.Copy(struct{ io.Writer }{caller}, struct{ io.Reader }{server}) // the caller sees the end
}
