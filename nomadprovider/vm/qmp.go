package vm

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net"
)

// qmp is a connection to a qemu monitor (qemu, docs/interop/qmp-spec.txt).
type qmp struct {
	net.Conn
	dec *json.Decoder
	// seen is the set of QMP events that qemu has sent and that no call of await has consumed yet.
	seen map[string]bool
}

type qmpMessage struct {
	ID     string          `json:"id"`
	Return json.RawMessage `json:"return"`
	Event  string          `json:"event"`
	Error  *struct {
		Desc string `json:"desc"`
	} `json:"error"`
}

func dialQMP(ctx context.Context, socket string) (*qmp, error) {
	conn, err := dial(ctx, socket)
	if err != nil {
		return nil, fmt.Errorf("connect to the VM's monitor: %w", err)
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	m := &qmp{Conn: conn, dec: json.NewDecoder(bufio.NewReader(conn)), seen: map[string]bool{}}
	var greeting map[string]any
	if err = m.dec.Decode(&greeting); err == nil {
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
	// qemu sends a response on the connection that it has at that time. So the request can be that of a killed agent.
	id := rand.Text()
	request := map[string]any{"execute": command, "id": id}
	if arguments != nil {
		request["arguments"] = arguments
	}
	if err := json.NewEncoder(m.Conn).Encode(request); err != nil {
		return err
	}
	for {
		var got qmpMessage
		if err := m.dec.Decode(&got); err != nil {
			return err
		}
		switch {
		case got.Event != "":
			m.seen[got.Event] = true
		case got.ID != id:
		case got.Error != nil:
			return fmt.Errorf("%s: %s", command, got.Error.Desc)
		case result != nil:
			return json.Unmarshal(got.Return, result)
		default:
			return nil
		}
	}
}

// await waits for an event.
func (m *qmp) await(event string) error {
	for !m.seen[event] {
		if err := m.readEvent(); err != nil {
			return err
		}
	}
	delete(m.seen, event)
	return nil
}

// readEvent waits for the next event, and adds it to m.seen.
func (m *qmp) readEvent() error {
	var got qmpMessage
	err := m.dec.Decode(&got)
	m.seen[got.Event] = true
	return err
}
