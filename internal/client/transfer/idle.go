package transfer

import (
	"fmt"
	"io"
	"net"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// idleTimeout is how long a job waits for the other side of its stream. It holds a slot and a claim meanwhile.
const idleTimeout = 10 * time.Minute

// impatient ends a job if the other side takes no data.
type impatient struct {
	net.Conn
	cancel func()
}

func (c impatient) Write(p []byte) (int, error) {
	defer time.AfterFunc(idleTimeout, c.cancel).Stop()
	return c.Conn.Write(p)
}

// archive ends a job if the other side sends no data.
type archive struct {
	io.Reader
	job *job
}

func (a archive) Read(p []byte) (int, error) {
	defer time.AfterFunc(idleTimeout, func() {
		defer time.AfterFunc(time.Second, a.job.cancel).Stop() // the other side may not read either
		_ = a.job.conn.Finish(volumeapi.Result{}, fmt.Errorf("no data has arrived for %s: start again", idleTimeout))
		a.job.cancel()
	}).Stop()
	return a.Reader.Read(p)
}
