package guestapi

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
)

// A port has no connections. Either side can end in the middle of a frame, and its successor finds the bytes that were
// on their way. So the two sides agree on a session:
//
//  1. The agent sends [Filler], and a [Hello] with a new tag.
//  2. The program skips all before those, and answers with the same tag. The agent skips all before that answer.
//  3. Each frame ends with the tag. A frame without it is not delivered, and ends the session.
//
// The program also sends Filler when it starts and when it ends a session. So the agent notices a reboot or a crash.

// A Kind is the type of a frame.
type Kind byte

// The frames of the agent.
const (
	// KindPing asks for KindPong. Both have no stream.
	KindPing Kind = 1
	// KindRequest has a part of a [Request], and KindStart its last part.
	KindRequest Kind = 2
	KindStart   Kind = 3
	// KindInput has input, and KindInputEnd follows the last.
	KindInput    Kind = 4
	KindInputEnd Kind = 5
	// KindResize has a [Size].
	KindResize Kind = 6
	// KindCancel says that nobody waits for the result. The program still sends one.
	KindCancel Kind = 7
)

// KindCredit comes from both sides. It has the number of bytes that the receiver has passed on, as uint32.
const KindCredit Kind = 8

// The frames of the program.
const (
	KindPong   Kind = 9
	KindStdout Kind = 10
	KindStderr Kind = 11
	// KindResult has a [Result]. It is the last frame of its stream.
	KindResult Kind = 12
)

const (
	// MaxFrame is the size of the longest frame. Linux writes at most this much to a port at once.
	MaxFrame = 32 << 10
	// MaxPayload is the size of the longest payload.
	MaxPayload = MaxFrame - headerSize - len(Tag{})

	// A header has the kind, the stream as uint32, and the size of the payload as uint16. All numbers are big-endian.
	headerSize = 7
	magic      = "\xffnk-guest"
	helloSize  = len(magic) + len(Tag{}) + 2
)

// Filler returns bytes that complete any frame, and that are no frame.
func Filler() []byte { return make([]byte, MaxFrame) }

// A Tag is the random ID of a session.
type Tag [8]byte

// Hello is the greeting of either side.
type Hello struct {
	Tag Tag
	// Version is the sender's [Version].
	Version uint16
}

// Append appends the greeting to b.
func (h Hello) Append(b []byte) []byte {
	return binary.BigEndian.AppendUint16(append(append(b, magic...), h.Tag[:]...), h.Version)
}

// A Frame is a message in a session.
type Frame struct {
	Kind    Kind
	Stream  uint32
	Payload []byte
}

// Append appends the frame to b. The payload must not exceed [MaxPayload].
func (f Frame) Append(b []byte, tag Tag) []byte {
	b = binary.BigEndian.AppendUint32(append(b, byte(f.Kind)), f.Stream)
	b = binary.BigEndian.AppendUint16(b, uint16(len(f.Payload)))
	return append(append(b, f.Payload...), tag[:]...)
}

// ErrBroken means that the next bytes are no frame of the session.
var ErrBroken = errors.New("the session has ended")

// A Reader reads from a port.
type Reader struct{ in *bufio.Reader }

// NewReader returns a Reader. Its memory is constant.
func NewReader(port io.Reader) Reader { return Reader{bufio.NewReaderSize(port, 2*MaxFrame)} }

// Hello skips to the next greeting, and returns it. It can be in the payload of an old frame, so check its tag.
func (r Reader) Hello() (Hello, error) { return r.helloAfter(0) }

// AgentHello skips to the next greeting that follows more of a [Filler] than a frame can have. So the input of a
// command cannot begin a session, even if its frame was cut.
func (r Reader) AgentHello() (Hello, error) { return r.helloAfter(MaxPayload) }

func (r Reader) helloAfter(zeros int) (Hello, error) {
	mark, size := append(make([]byte, zeros), magic...), zeros+helloSize
	for {
		if _, err := r.in.Peek(size); err != nil {
			return Hello{}, err
		}
		// Peek and Discard cannot fail for buffered bytes.
		data, _ := r.in.Peek(r.in.Buffered())
		switch at := bytes.Index(data[zeros:], []byte(magic)); {
		case at < 0:
			_, _ = r.in.Discard(len(data) - len(mark))
		case at > 0 || !bytes.HasPrefix(data, mark):
			_, _ = r.in.Discard(max(at, 1))
		default:
			h := Hello{Tag: Tag(data[len(mark):]), Version: binary.BigEndian.Uint16(data[size-2:])}
			_, _ = r.in.Discard(size)
			return h, nil
		}
	}
}

// Frame returns the next frame of a session. The payload is valid until the next call.
func (r Reader) Frame(tag Tag) (Frame, error) {
	header, err := r.in.Peek(headerSize)
	if err != nil {
		return Frame{}, err
	}
	end := headerSize + int(binary.BigEndian.Uint16(header[5:]))
	if header[0] == 0 || end+len(tag) > MaxFrame {
		return Frame{}, ErrBroken
	}
	data, err := r.in.Peek(end + len(tag))
	if err != nil {
		return Frame{}, err
	}
	if Tag(data[end:]) != tag {
		return Frame{}, ErrBroken
	}
	_, err = r.in.Discard(len(data))
	return Frame{Kind: Kind(data[0]), Stream: binary.BigEndian.Uint32(data[1:]), Payload: data[headerSize:end]}, err
}
