package testbed

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
)

// ServeOnLoopback serves at one address on this machine, and in the network namespaces of some processes. A registry
// there needs no certificate.
func ServeOnLoopback(tb testing.TB, handler http.Handler, pids ...int) (address string) {
	web := httptest.NewServer(handler)
	tb.Cleanup(web.Close)
	address = web.Listener.Addr().String()
	others := &http.Server{Handler: handler}
	tb.Cleanup(func() { others.Close() })
	for _, pid := range pids {
		namespace, err := netdial.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
		Must(tb, err)
		defer namespace.Close()
		var l net.Listener
		Must(tb, namespace.Do(func() (err error) { l, err = net.Listen("tcp", address); return err }))
		go others.Serve(l)
	}
	return address
}
