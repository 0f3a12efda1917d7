package agent

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logread"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// flushDelay is the maximum time that log output stays in the buffer. Flushing each line would double the CPU time.
const flushDelay = 10 * time.Millisecond

// serveLog handles a [agentapi.LogRequest].
func (a *Agent) serveLog(w http.ResponseWriter, r *http.Request) {
	var want agentapi.LogRequest
	if err := json.NewDecoder(r.Body).Decode(&want); err != nil {
		http.Error(w, "read the request: "+err.Error(), http.StatusBadRequest)
		return
	}
	path, container, err := a.Logs.Find(want.Name, want.Previous)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		http.Error(w, "the client has no log of this container", http.StatusNotFound)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	release, err := a.shares().streams.take(tenant.OfLog(want.Name))
	if err != nil {
		http.Error(w, err.Error(), http.StatusTooManyRequests)
		return
	}
	defer release()
	log, err := a.openLog(path, container, want)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		http.Error(w, "the log of this container is lost: Docker has removed its file", http.StatusNotFound)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	defer log.Close()
	out := newBufferedResponse(w)
	if err := out.flush(); err != nil { // sends the header at once, even if a followed log is empty
		return
	}
	if err := errors.Join(log.Copy(r.Context(), out), out.end()); err != nil {
		if r.Context().Err() == nil {
			a.Log.Warn("reading log failed", "log", path, "error", err)
		}
		panic(http.ErrAbortHandler) // so that the client can detect that the log is incomplete
	}
}

// openLog opens a log. path and container are the results of [podlogs.Dir.Find].
func (a *Agent) openLog(path, container string, want agentapi.LogRequest) (*logread.Reader, error) {
	want.Options.Follow = want.Options.Follow && a.writerOf(want, container) != nil
	return logread.Open(logfiles.Log(path), want.Options, func(ctx context.Context) bool {
		w := a.writerOf(want, container)
		return w != nil && w.Logging(ctx)
	})
}

// bufferedResponse buffers an HTTP response. It sends the data at most flushDelay after a write.
type bufferedResponse struct {
	mu      sync.Mutex
	w       *bufio.Writer
	send    func() error
	timer   *time.Timer
	pending bool // the timer is running
	err     error
}

func newBufferedResponse(w http.ResponseWriter) *bufferedResponse {
	d := &bufferedResponse{w: bufio.NewWriterSize(w, 32<<10), send: http.NewResponseController(w).Flush}
	d.timer = time.AfterFunc(time.Hour, func() { _ = d.flush() }) // the next write returns the error
	d.timer.Stop()
	return d
}

// Write implements [io.Writer].
func (d *bufferedResponse) Write(p []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil {
		return 0, d.err
	}
	if !d.pending {
		d.pending = true
		d.timer.Reset(flushDelay)
	}
	return d.w.Write(p)
}

// flush sends the buffered data.
func (d *bufferedResponse) flush() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pending = false
	d.timer.Stop()
	if d.err == nil {
		d.err = errors.Join(d.w.Flush(), d.send())
	}
	return d.err
}

// end sends the remaining buffered data, and turns later flushes into no-ops. The handler must call end before it
// returns.
func (d *bufferedResponse) end() error {
	err := d.flush()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err == nil {
		d.err = io.ErrClosedPipe
	}
	return err
}
