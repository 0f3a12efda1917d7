// Package usernet reaches the servers of a guest in qemu's user network.
//
// There, qemu listens on the ports that the container lists. So the client's kernel accepts each connection, whether
// the guest listens or not. Only qemu's monitor tells what the guest has answered.
package usernet

import (
	"context"
	"regexp"
	"strconv"
	"strings"
)

// Monitor runs a command of qemu's human monitor, and returns its output.
type Monitor func(ctx context.Context, command string) (string, error)

// A Forwarder is the user network of one qemu process.
type Forwarder struct {
	monitor Monitor
	// listed has the TCP ports that qemu forwards on all addresses of the pod.
	listed []string
}

// netdev is qemu's ID of the network.
const netdev = "net0"

var tcpForward = regexp.MustCompile(`,hostfwd=tcp::(\d+)-`)

// Of returns the user network of a qemu with these arguments, or nil if it has none.
func Of(args []string, monitor Monitor) *Forwarder {
	for i := 1; i < len(args); i++ {
		if args[i-1] != "-netdev" || !strings.HasPrefix(args[i], "user,id="+netdev) {
			continue
		}
		f := &Forwarder{monitor: monitor}
		for _, match := range tcpForward.FindAllStringSubmatch(args[i], -1) {
			f.listed = append(f.listed, match[1])
		}
		return f
	}
	return nil
}

// A socket is a TCP socket of qemu.
type socket struct {
	// state is that of the connection to the guest.
	state string
	fd    int
	// address is the local HOST:PORT of a listener, and of the sockets that it has accepted.
	address string
}

// The states in which the guest has not accepted a connection (slirp_connection_info in libslirp's src/misc.c).
const (
	listening  = "TCP[HOST_FORWARD]"
	unanswered = "TCP[SYN_SENT]"
)

func (f *Forwarder) sockets(ctx context.Context) (all []socket, _ error) {
	table, err := f.monitor(ctx, "info usernet")
	for line := range strings.Lines(table) {
		if words := strings.Fields(line); len(words) > 3 && strings.HasPrefix(words[0], "TCP[") {
			if fd, err := strconv.Atoi(words[1]); err == nil {
				all = append(all, socket{state: words[0], fd: fd, address: words[2] + ":" + words[3]})
			}
		}
	}
	return all, err
}
