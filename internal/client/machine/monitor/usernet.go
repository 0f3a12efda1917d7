package monitor

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
)

// UserNetwork has the commands for a machine's only user network. qemu has them only as text.
type UserNetwork struct {
	run func(ctx context.Context, line string) (output string, err error)
}

// UserNetwork uses the lasting connection.
func (m Monitor) UserNetwork() UserNetwork { return UserNetwork{m.text} }

// UserNetwork is for a machine without QMP.
func (t Text) UserNetwork() UserNetwork { return UserNetwork{t.output} }

// A Socket is a TCP socket of the user network.
type Socket struct {
	// State is that of the connection to the guest.
	State SocketState
	FD    int
	// Address is the local HOST:PORT of a listener, and of the sockets that it has accepted.
	Address string
}

// SocketState is a text of slirp_connection_info in libslirp's src/misc.c.
type SocketState string

// The states in which the guest has not accepted a connection.
const (
	Listening  SocketState = "TCP[HOST_FORWARD]"
	Unanswered SocketState = "TCP[SYN_SENT]"
)

// Sockets lists the listeners and the connections.
func (n UserNetwork) Sockets(ctx context.Context) (all []Socket, _ error) {
	table, err := n.run(ctx, "info usernet")
	for line := range strings.Lines(table) {
		if words := strings.Fields(line); len(words) > 3 && strings.HasPrefix(words[0], "TCP[") {
			if fd, err := strconv.Atoi(words[1]); err == nil {
				all = append(all, Socket{State: SocketState(words[0]), FD: fd, Address: words[2] + ":" + words[3]})
			}
		}
	}
	return all, err
}

// Listen forwards an address to a port of the guest. It is no error if qemu cannot listen there.
func (n UserNetwork) Listen(ctx context.Context, at *net.TCPAddr, port uint16) error {
	_, err := n.run(ctx, fmt.Sprintf("hostfwd_add tcp:%s-:%d", at, port))
	return err
}

// StopListening undoes [UserNetwork.Listen]. Its connections stay.
func (n UserNetwork) StopListening(ctx context.Context, at *net.TCPAddr) error {
	_, err := n.run(ctx, fmt.Sprintf("hostfwd_remove tcp:%s", at))
	return err
}
