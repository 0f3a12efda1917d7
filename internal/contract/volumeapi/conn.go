// Package volumeapi is the protocol of `nomad-kubelet volume`. The command sends a [Request] to the leader, and the
// leader sends an [Order] to an agent. Each has its own [Conn], which also carries the archive.
package volumeapi

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"time"
)

// A frame is its kind, a length of 4 bytes, and that many bytes.
const (
	dataFrame    = 'd'
	messageFrame = 'm'
	frameHeader  = 5
	maxFrame     = 256 << 10
)

// ErrLost means that a connection has ended before [Message.Done].
var ErrLost = errors.New("the connection was lost")

// Message has one of its fields.
type Message struct {
	Request *Request `json:"request,omitempty"`
	Order   *Order   `json:"order,omitempty"`
	// Ready says that an archive can begin.
	Ready bool `json:"ready,omitempty"`
	// Archive names the claim of the following Data, in an export of several claims.
	Archive string `json:"archive,omitempty"`
	// Moment answers [Capture], [Suspend] and [Upload].
	Moment *Moment `json:"moment,omitempty"`
	// Data is a part of an archive. It is valid until the next message is read.
	Data []byte `json:"-"`
	// Done or Error is the last message of each side.
	Done  *Result `json:"done,omitempty"`
	Error string  `json:"error,omitempty"`

	// These are for the user.
	Note     string    `json:"note,omitempty"`
	Progress *Progress `json:"progress,omitempty"`
	Claim    *Claim    `json:"claim,omitempty"`
	Step     *Step     `json:"step,omitempty"`
	Found    *Found    `json:"found,omitempty"`
	Job      *Job      `json:"job,omitempty"`
	Adoption *Adoption `json:"adoption,omitempty"`
	// Action is a line of a plan.
	Action string `json:"action,omitempty"`
}

// Conn carries messages. One goroutine at a time may read.
type Conn struct {
	conn    net.Conn
	peer    string
	unwatch func() bool
	in      []byte

	// writing is the lock of out. With a mutex, a simulated clock would stand still while a writer waits for another.
	writing chan struct{}
	out     []byte
}

// NewConn returns a Conn that is closed when ctx ends. If peer is not empty, errors begin with it.
func NewConn(ctx context.Context, conn net.Conn, peer string) *Conn {
	c := &Conn{conn: conn, peer: peer, writing: make(chan struct{}, 1)}
	c.unwatch = context.AfterFunc(ctx, c.close)
	return c
}

// Close ends the connection, and all calls that wait.
func (c *Conn) Close() {
	if c.unwatch() {
		c.close()
	}
}

func (c *Conn) close() {
	_ = c.conn.SetReadDeadline(time.Now()) // a closed stream of yamux still waits for data
	_ = c.conn.Close()
}

func (c *Conn) named(err error) error {
	if c.peer == "" {
		return err
	}
	return fmt.Errorf("%s: %w", c.peer, err)
}

// lost does not wrap the cause, which may be io.EOF.
func (c *Conn) lost(cause error) error { return c.named(fmt.Errorf("%w (%v)", ErrLost, cause)) }

func (c *Conn) frame(kind byte, data []byte) error {
	c.writing <- struct{}{}
	defer func() { <-c.writing }()
	c.out = append(binary.BigEndian.AppendUint32(append(c.out[:0], kind), uint32(len(data))), data...)
	if _, err := c.conn.Write(c.out); err != nil {
		return c.lost(err)
	}
	return nil
}

// Send sends a message without Data.
func (c *Conn) Send(m Message) error {
	data, _ := json.Marshal(m) // the type always marshals
	return c.frame(messageFrame, data)
}

// Finish sends Error if there is one, and otherwise Done.
func (c *Conn) Finish(r Result, err error) error {
	if err != nil {
		return c.Send(Message{Error: fmt.Sprintf("%.8000s", err)})
	}
	return c.Send(Message{Done: &r})
}

// Write sends Data.
func (c *Conn) Write(p []byte) (int, error) {
	for part := range slices.Chunk(p, maxFrame) {
		if err := c.frame(dataFrame, part); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// Next reads a message. It returns [Message.Error] as an error.
func (c *Conn) Next() (m Message, err error) {
	var head [frameHeader]byte
	if _, err := io.ReadFull(c.conn, head[:]); err != nil {
		return m, c.lost(err)
	}
	size := binary.BigEndian.Uint32(head[1:])
	if size > maxFrame {
		return m, c.named(fmt.Errorf("a message has more than %d bytes", maxFrame))
	}
	c.in = slices.Grow(c.in[:0], int(size))[:size]
	if _, err := io.ReadFull(c.conn, c.in); err != nil {
		return m, c.lost(err)
	}
	if head[0] == dataFrame {
		return Message{Data: c.in}, nil
	}
	if err := json.Unmarshal(c.in, &m); err != nil {
		return m, c.named(err)
	} else if m.Error != "" {
		return m, c.named(errors.New(m.Error))
	}
	return m, nil
}

// CopyTo writes all Data, up to Done.
func (c *Conn) CopyTo(w io.Writer) (Result, error) {
	for {
		m, err := c.Next()
		if len(m.Data) > 0 {
			_, err = w.Write(m.Data)
		}
		if err != nil {
			return Result{}, err
		} else if m.Done != nil {
			return *m.Done, nil
		}
	}
}

// Wait waits for Done.
func (c *Conn) Wait() (Result, error) { return c.CopyTo(io.Discard) }

// Archive returns a reader for all Data. Only Done gives io.EOF.
func (c *Conn) Archive() io.Reader { return &archive{conn: c} }

type archive struct {
	conn *Conn
	last Message
	err  error
}

func (a *archive) Read(p []byte) (int, error) {
	for len(a.last.Data) == 0 && a.err == nil {
		if a.last, a.err = a.conn.Next(); a.err == nil && a.last.Done != nil {
			a.err = io.EOF
		}
	}
	n := copy(p, a.last.Data)
	a.last.Data = a.last.Data[n:]
	return n, a.err
}
