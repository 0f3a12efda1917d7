package e2e

import (
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// With runsc's port-forward, gVisor panics at a large answer, and drops what a server is slow to read.
func testSandboxForward(t *testing.T, ns string) {
	const script = `cd /tmp; head -c 1000000 /dev/zero >file; httpd -p '[::1]:8080'; echo listens
		nc -l -p 8081 -e sh -c 'sleep 2; cat >got'; echo "<$(wc -c <got)>"; `
	p := await(t, kube, create(t, kube, ns, pod("p", script+idle, ownKernel)), sandboxStart, "ready", ready)
	awaitLog(t, p, "listens\n")
	answer, err := (&http.Client{Timeout: patient(time.Minute)}).Get(forwardTo(t, p, 8080) + "/file")
	must(t, err)
	defer answer.Body.Close()
	if n, err := io.Copy(io.Discard, answer.Body); n != 1000000 || err != nil {
		t.Errorf("got %d bytes (error: %v)", n, err)
	}

	conn, err := net.Dial("tcp", strings.TrimPrefix(forwardTo(t, p, 8081), "http://"))
	must(t, err)
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(patient(time.Minute))))
	_, err = conn.Write(make([]byte, 20000000))
	must(t, err)
	must(t, conn.(*net.TCPConn).CloseWrite())
	awaitLog(t, p, "listens\n<20000000>\n")
}
