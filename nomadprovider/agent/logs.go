package agent

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	internalapi "k8s.io/cri-api/pkg/apis"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
	"k8s.io/cri-client/pkg/logs"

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
	if m := a.vmByLog(want.Name); m != nil && !want.Previous {
		container = want.Name // logRuntime.ContainerStatus finds a VM by the name of its log
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		http.Error(w, "the client has no log of this container", http.StatusNotFound)
		return
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	release, err := a.shares().takeLog(tenant.OfLog(want.Name), want.Options.Follow && container != "")
	if err != nil {
		http.Error(w, err.Error(), http.StatusTooManyRequests)
		return
	}
	defer release()
	out := newBufferedResponse(w)
	if err := out.flush(); err != nil { // sends the header at once, even if a followed log is empty
		return
	}
	err = a.read(r.Context(), path, container, &want.Options, out)
	if err = errors.Join(err, out.end()); err != nil && r.Context().Err() == nil {
		a.Log.Warn("reading log failed", "log", path, "error", err)
		panic(http.ErrAbortHandler) // so that the client can detect that the log is incomplete
	}
}

// read copies the log file at the given path to the writer. If o.Follow is set, read continues until the container has
// exited.
func (a *Agent) read(ctx context.Context, path, container string, o *corev1.PodLogOptions, out io.Writer) error {
	stdout, stderr := out, out
	if o.Stream != nil {
		switch *o.Stream {
		case corev1.LogStreamStdout:
			stderr = nil
		case corev1.LogStreamStderr:
			stdout = nil
		}
	}
	o.Follow = o.Follow && container != ""
	engine, err := filepath.EvalSymlinks(path)
	if errors.Is(err, fs.ErrNotExist) {
		// The container exited during EvalSymlinks: we read the symbolic link, and then Docker deleted its target. By
		// now, the runtime has replaced the symbolic link with a hard link to the log, so try again.
		o.Follow = false
		engine, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		return err
	}
	options := &logs.LogOptions{
		TailLines: o.TailLines, LimitBytes: o.LimitBytes, Follow: o.Follow, Timestamp: o.Timestamps,
	}
	switch {
	case o.SinceSeconds != nil:
		options.Since = time.Now().Add(-time.Duration(*o.SinceSeconds) * time.Second)
	case o.SinceTime != nil:
		options.Since = o.SinceTime.Time
	}
	err = logs.ReadLogs(ctx, engine, container, options, logRuntime{agent: a}, stdout, stderr)
	if _, statErr := os.Stat(filepath.Dir(engine)); o.Follow && errors.Is(statErr, fs.ErrNotExist) {
		return nil // Docker has deleted the log's directory; ReadLogs has read the whole log but cannot watch it
	}
	return err
}

// logRuntime implements the part of the CRI that [logs.ReadLogs] needs to follow a log.
type logRuntime struct {
	internalapi.RuntimeService
	agent *Agent
}

// ContainerStatus implements [internalapi.RuntimeService]. id is a Docker container ID or the name of a VM's log.
// [logs.ReadLogs] stops following a log when this method reports an exit. That loses no lines, because Docker reports
// an exit only after it has written the complete log.
func (c logRuntime) ContainerStatus(
	ctx context.Context, id string, _ bool,
) (*runtimeapi.ContainerStatusResponse, error) {
	var running bool
	if m := c.agent.vmByLog(id); m != nil {
		running = m.Running()
	} else if found, err := c.agent.Docker.ContainerInspect(ctx, id, client.ContainerInspectOptions{}); err == nil {
		running = found.Container.State != nil && found.Container.State.Running
	} else if !errdefs.IsNotFound(err) {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	state := runtimeapi.ContainerState_CONTAINER_EXITED
	if running {
		state = runtimeapi.ContainerState_CONTAINER_RUNNING
	}
	return &runtimeapi.ContainerStatusResponse{Status: &runtimeapi.ContainerStatus{Id: id, State: state}}, nil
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
