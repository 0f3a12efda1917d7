// Package usernet reaches the servers of a guest in qemu's user network.
//
// There, qemu listens on the ports that the container lists. So the client's kernel accepts each connection, whether
// the guest listens or not. Only qemu's monitor tells what the guest has answered.
package usernet

import (
	"regexp"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

// A Forwarder is the user network of one qemu process.
type Forwarder struct {
	qemu monitor.UserNetwork
	// listed has the TCP ports that qemu forwards on all addresses of the pod.
	listed []string
}

var tcpForward = regexp.MustCompile(`,hostfwd=tcp::(\d+)-`)

// Of returns the user network of a qemu with these arguments, or nil if it has none.
func Of(args []string, qemu monitor.UserNetwork) *Forwarder {
	for i := 1; i < len(args); i++ {
		if args[i-1] != "-netdev" || !strings.HasPrefix(args[i], "user,") {
			continue
		}
		f := &Forwarder{qemu: qemu}
		for _, match := range tcpForward.FindAllStringSubmatch(args[i], -1) {
			f.listed = append(f.listed, match[1])
		}
		return f
	}
	return nil
}
