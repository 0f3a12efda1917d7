package vm

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"time"
)

// qmp is a connection to a qemu monitor (qemu, docs/interop/qmp-spec.txt).
type qmp struct {
	net.Conn
	dec *json.Decoder
	// in is the input of dec.
	in io.LimitedReader
	// seen is the set of QMP events that qemu has sent and that no call of await has consumed yet.
	seen map[string]bool
}

// A guest may have taken over its qemu. These limits are for the bytes of a message, and for the names of events.
const maxQMPMessage, maxEventName, maxEvents = 1 << 20, 64, 256

// maxQMPSkipped limits the bytes of the messages before an answer or an expected event.
const maxQMPSkipped = 8 << 20

// requestPatience limits a few requests to qemu. They wait for the guest's pending writes, within its CPU limit.
var requestPatience = time.Minute

// memoryPatience limits a save or a resume, during which qemu does not answer. To give up loses the memory.
const memoryPatience = 6 * time.Hour

type qmpMessage struct {
	ID     string          `json:"id"`
	Return json.RawMessage `json:"return"`
	Event  string          `json:"event"`
	Error  *struct {
		Desc string `json:"desc"`
	} `json:"error"`
}

// dialQMP returns a connection for a few requests.
func dialQMP(ctx context.Context, socket string) (*qmp, error) {
	return dialQMPFor(ctx, socket, requestPatience)
}

// dialQMPFor returns a connection that fails after a time. That also ends each loop of requests.
func dialQMPFor(ctx context.Context, socket string, patience time.Duration) (*qmp, error) {
	conn, err := dial(ctx, socket)
	if err != nil {
		return nil, fmt.Errorf("connect to the VM's monitor: %w", err)
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	m := &qmp{Conn: conn, in: io.LimitedReader{R: conn}, seen: map[string]bool{}}
	m.dec = json.NewDecoder(&m.in)
	_ = m.SetDeadline(time.Now().Add(patience)) // if it fails, reading fails, too
	if _, err = m.next(); err == nil {          // the greeting
		err = m.run("qmp_capabilities", nil, nil)
	}
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("initialize the VM's monitor: %w", err)
	}
	return m, nil
}

// run runs a command and decodes its return value into result, unless result is nil.
func (m *qmp) run(command string, arguments map[string]any, result any) error {
	return m.runWith(nil, command, arguments, result)
}

// runWith is [qmp.run] for a command that takes the descriptor of a file, unless that is nil.
func (m *qmp) runWith(file *os.File, command string, arguments map[string]any, result any) error {
	// qemu sends a response on the connection that it has at that time. So the request can be that of a killed agent.
	id := rand.Text()
	request := map[string]any{"execute": command, "id": id}
	if arguments != nil {
		request["arguments"] = arguments
	}
	if err := m.send(request, file); err != nil {
		return err
	}
	switch got, err := m.skipTo(func(got qmpMessage) bool { return got.ID == id }); {
	case err != nil:
		return err
	case got.Error != nil:
		return fmt.Errorf("%s: %.500s", command, got.Error.Desc)
	case result != nil:
		return json.Unmarshal(got.Return, result)
	default:
		return nil
	}
}

func (m *qmp) send(request any, file *os.File) error {
	data, err := json.Marshal(request)
	if err != nil {
		return err
	}
	data = append(data, '\n')
	if file != nil {
		if err := m.sendFile(data[:1], file); err != nil {
			return err
		}
		data = data[1:]
	}
	_, err = m.Write(data)
	return err
}

func (m *qmp) sendFile(data []byte, file *os.File) (err error) {
	raw, err := file.SyscallConn()
	if err != nil {
		return err
	}
	closed := raw.Control(func(fd uintptr) {
		_, _, err = m.Conn.(*net.UnixConn).WriteMsgUnix(data, syscall.UnixRights(int(fd)), nil)
	})
	return errors.Join(closed, err)
}

// next reads a message, and adds an event to m.seen.
func (m *qmp) next() (got qmpMessage, err error) {
	m.in.N = maxQMPMessage
	if err = m.dec.Decode(&got); err != nil && m.in.N == 0 {
		return got, fmt.Errorf("a message of qemu has more than %d KiB", maxQMPMessage>>10)
	}
	if got.Event != "" && len(got.Event) <= maxEventName && len(m.seen) < maxEvents {
		m.seen[got.Event] = true
	}
	return got, err
}

// skipTo reads messages up to a wanted one.
func (m *qmp) skipTo(wanted func(qmpMessage) bool) (qmpMessage, error) {
	for end := m.dec.InputOffset() + maxQMPSkipped; m.dec.InputOffset() < end; {
		if got, err := m.next(); err != nil || wanted(got) {
			return got, err
		}
	}
	return qmpMessage{}, fmt.Errorf("qemu has sent more than %d MiB of other messages", maxQMPSkipped>>20)
}

// await waits for an event.
func (m *qmp) await(event string) (err error) {
	if !m.seen[event] {
		_, err = m.skipTo(func(got qmpMessage) bool { return got.Event == event })
	}
	delete(m.seen, event)
	return err
}

// awaitGuest waits until m.seen has one of two events that the guest causes, which may take as long as it runs. The
// connection then has time for a few requests again.
func (m *qmp) awaitGuest(event, other string) error {
	seen := func(qmpMessage) bool { return m.seen[event] || m.seen[other] }
	err := m.SetDeadline(time.Time{})
	if err == nil && !seen(qmpMessage{}) {
		_, err = m.skipTo(seen)
	}
	return errors.Join(err, m.SetDeadline(time.Now().Add(requestPatience)))
}
