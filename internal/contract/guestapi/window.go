package guestapi

import (
	"context"
	"encoding/binary"
	"errors"
	"sync"
)

// Window is how many bytes of a stream can be on their way in each direction. Stdout and stderr share it.
const Window = 256 << 10

// ErrWindow means that the other side has sent more data or more credit than it may.
var ErrWindow = errors.New("the window of a stream was exceeded")

// Credit is the sender's side of a window.
type Credit struct {
	mu   sync.Mutex
	used int
	// more is closed when used falls. It is nil if nobody waits.
	more chan struct{}
}

// Take waits until n bytes may be sent. n must not exceed [MaxPayload].
func (c *Credit) Take(ctx context.Context, n int) error {
	for {
		c.mu.Lock()
		if c.used+n <= Window {
			c.used += n
			c.mu.Unlock()
			return nil
		}
		if c.more == nil {
			c.more = make(chan struct{})
		}
		more := c.more
		c.mu.Unlock()
		select {
		case <-more:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// Give handles the payload of [KindCredit].
func (c *Credit) Give(payload []byte) error {
	if len(payload) != 4 {
		return ErrWindow
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	n := int64(binary.BigEndian.Uint32(payload))
	if n == 0 || n > int64(c.used) {
		return ErrWindow
	}
	if c.used -= int(n); c.more != nil {
		close(c.more)
		c.more = nil
	}
	return nil
}

// An Inbox is the receiver's side of a window. One goroutine fills it, and never has to wait. Another one empties it.
type Inbox struct {
	mu sync.Mutex
	// waiting has input or stdout, and stderr.
	waiting [2][]byte
	// held is the number of bytes for which the sender has no new credit.
	held            int
	closed, dropped bool
	changed         chan struct{}
}

// NewInbox returns an empty Inbox.
func NewInbox() *Inbox { return &Inbox{changed: make(chan struct{}, 1)} }

// Put adds the data of a frame.
func (b *Inbox) Put(f Frame) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held += len(f.Payload); b.held > Window || len(f.Payload) == 0 {
		return ErrWindow
	}
	switch {
	case b.dropped:
	case f.Kind == KindStderr:
		b.waiting[1] = append(b.waiting[1], f.Payload...)
	default:
		b.waiting[0] = append(b.waiting[0], f.Payload...)
	}
	b.announce()
	return nil
}

// Close says that no more data comes.
func (b *Inbox) Close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	b.announce()
}

func (b *Inbox) announce() {
	select {
	case b.changed <- struct{}{}:
	default:
	}
}

// Drain passes the data to write, and the payloads for [KindCredit] to credit. It returns nil after the last data.
// Afterwards, the Inbox keeps nothing.
func (b *Inbox) Drain(ctx context.Context, write func(stderr bool, data []byte) error, credit func([]byte)) error {
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.waiting, b.dropped = [2][]byte{}, true
	}()
	var taken [2][]byte
	for passed := 0; ; {
		select {
		case <-b.changed:
		case <-ctx.Done():
			return ctx.Err()
		}
		b.mu.Lock()
		taken, b.waiting = b.waiting, [2][]byte{taken[0][:0], taken[1][:0]}
		closed := b.closed
		b.mu.Unlock()
		for i, data := range taken {
			if len(data) == 0 {
				continue
			}
			if err := write(i == 1, data); err != nil {
				return err
			}
			passed += len(data)
		}
		if closed {
			return nil
		}
		if passed >= Window/4 {
			b.mu.Lock()
			b.held -= passed
			b.mu.Unlock()
			credit(binary.BigEndian.AppendUint32(nil, uint32(passed)))
			passed = 0
		}
	}
}
