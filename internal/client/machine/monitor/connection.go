package monitor

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"
)

// These limits are for the bytes of a message, and for the characters of qemu's text in an error.
const maxMessage, maxError = 1 << 20, 500

// These limits are for the bytes of other messages since the last answer: without a request, and during one. A guest can
// cause events at will, and [redialPause] turns the first limit into a rate.
const idleNoise, maxNoise = 1 << 20, 8 << 20

type request struct {
	Execute   string `json:"execute"`
	Arguments Args   `json:"arguments,omitempty"`
	ID        string `json:"id"`
	// file is for a command that takes a descriptor.
	file *os.File
}

type message struct {
	ID     string          `json:"id"`
	Return json.RawMessage `json:"return"`
	Event  Event           `json:"event"`
	Error  *struct {
		Desc string `json:"desc"`
	} `json:"error"`
}

// A connection has the only reader of a socket.
type connection struct {
	socket net.Conn
	// ctx ends with the connection, and has the reason.
	ctx context.Context
	end context.CancelCauseFunc
	// awaited is the ID of the request that has no answer yet.
	awaited atomic.Pointer[string]
	// answers gets the greeting, and then each awaited answer.
	answers chan message
}

func newConnection(owner context.Context, socket net.Conn, e *events) *connection {
	c := &connection{socket: socket, answers: make(chan message, 1)}
	c.ctx, c.end = context.WithCancelCause(context.Background())
	forget := context.AfterFunc(owner, func() { c.end(net.ErrClosed) })
	context.AfterFunc(c.ctx, func() { forget(); socket.Close(); e.wakeAll() })
	go func() { c.end(c.read(socket, e)) }()
	return c
}

// read passes on answers and events until an error.
func (c *connection) read(from io.Reader, e *events) error {
	in := &io.LimitedReader{R: from}
	messages := json.NewDecoder(in)
	for greeted, noise := false, 0; ; greeted = true {
		var got message
		in.N = maxMessage
		begin := messages.InputOffset()
		err := messages.Decode(&got)
		if err != nil && in.N == 0 {
			return fmt.Errorf("a message of qemu has more than %d KiB", maxMessage>>10)
		} else if err != nil {
			return err
		}
		id := c.awaited.Load()
		if !greeted || id != nil && got.ID == *id {
			if greeted {
				c.awaited.Store(nil)
			}
			c.answers <- got
			noise = 0
			continue
		}
		e.add(got.Event)
		const smallest = 64 // each message takes some time
		if noise += max(int(messages.InputOffset()-begin), smallest); noise > maxNoise || id == nil && noise > idleNoise {
			return fmt.Errorf("qemu has sent %d MiB of other messages", noise>>20)
		}
	}
}

func (c *connection) negotiate(patience time.Duration) error {
	timer := time.AfterFunc(patience, func() { c.end(errSilent) })
	_, err := c.next()
	if timer.Stop(); err == nil {
		_, err = c.exchange(request{Execute: "qmp_capabilities"}, patience)
	}
	return err
}

// exchange sends a request, and returns its result. Without an answer in time, the connection ends.
func (c *connection) exchange(r request, patience time.Duration) (json.RawMessage, error) {
	defer time.AfterFunc(patience, func() { c.end(errSilent) }).Stop()
	// qemu sends a response on the connection that it has at that time. So the request can be that of a killed agent.
	r.ID = rand.Text()
	c.awaited.Store(&r.ID)
	if err := c.send(r); err != nil {
		c.end(err)
	}
	got, err := c.next()
	if got.Error != nil {
		err = fmt.Errorf("%s: %.*s", r.Execute, maxError, got.Error.Desc)
	}
	return got.Return, err
}

func (c *connection) next() (message, error) {
	select {
	case got := <-c.answers:
		return got, nil
	case <-c.ctx.Done():
		if len(c.answers) > 0 { // qemu has answered just before its end
			return <-c.answers, nil
		}
		return message{}, context.Cause(c.ctx)
	}
}

func (c *connection) send(r request) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	data = append(data, '\n')
	if r.file != nil {
		if err := c.sendFile(data[:1], r.file); err != nil {
			return err
		}
		data = data[1:]
	}
	_, err = c.socket.Write(data)
	return err
}

func (c *connection) sendFile(data []byte, file *os.File) (err error) {
	raw, err := file.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		_, _, err = c.socket.(*net.UnixConn).WriteMsgUnix(data, syscall.UnixRights(int(fd)), nil)
	})
	return errors.Join(closed, err)
}
