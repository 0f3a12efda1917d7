package kubelet

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pipeListener accepts connections without buffers, so a write blocks until the caller reads.
type pipeListener struct {
	net.Listener
	conns chan net.Conn
}

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l.conns; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (l pipeListener) Close() error { return nil }

func TestStalledStreamsOfANamespaceAreLimited(t *testing.T) {
	for _, route := range []string{"containerLogs", "exec"} {
		t.Run(route, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testStalledStreams(t, route) }) })
	}
}

func testStalledStreams(t *testing.T, route string) {
	var open atomic.Int32
	endless := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		open.Add(1)
		defer open.Add(-1)
		out := io.Writer(w)
		if route == "exec" {
			conn, _, err := http.NewResponseController(w).Hijack()
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			out = conn
		}
		for err := error(nil); err == nil; {
			_, err = out.Write(make([]byte, 32<<10))
		}
	})
	l := pipeListener{conns: make(chan net.Conn)}
	defer close(l.conns)
	go func() { _ = http.Serve(l, newStreams().wrap(endless)) }() // it ends with the listener
	dial := func(namespace string) net.Conn {
		own, other := net.Pipe()
		t.Cleanup(func() { own.Close() })
		l.conns <- other
		fmt.Fprintf(own, "GET /%s/%s/p/c HTTP/1.1\r\nHost: node\r\n\r\n", route, namespace)
		return own
	}
	want := func(n int32, when string) {
		t.Helper()
		time.Sleep(time.Minute)
		if got := open.Load(); got != n {
			t.Fatalf("%s: %d streams are open, want %d", when, got, n)
		}
	}
	var first []net.Conn
	for range maxStalledEach {
		first = append(first, dial("flood"))
	}
	want(maxStalledEach, "at the limit")
	for range 100 {
		dial("flood")
	}
	paused := dial("shop")
	want(maxStalledEach+1, "above the limit")
	if _, err := bufio.NewReader(paused).Discard(1 << 20); err != nil {
		t.Errorf("the other namespace cannot go on: %v", err)
	}
	first[0].Close()
	dial("flood")
	want(maxStalledEach+1, "after one has ended")
}
