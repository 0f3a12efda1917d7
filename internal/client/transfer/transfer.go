// Package transfer is the part of the agent that sends and receives the data of local volumes.
//
// If the copy of a running VM fails, the space of its temporary copy is freed.
package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/share"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskusage"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// Server carries out orders.
type Server struct {
	Store volumestore.Store
	Locks claimlock.Dir
	// Disk describes the file system at a path.
	Disk func(path string) (agentapi.FileSystem, error)
	// VM returns the running VM that writes to the directory of a volume, or nil. It is optional.
	VM func(dir string) VM
	// Try carries out a trial. It is optional.
	Try func(context.Context, Trial) error
	Log hclog.Logger

	// moments maps an ID to its *moment.
	moments sync.Map

	mu      sync.Mutex
	running []*job
	copies  *share.Semaphore
	// ended has the marks of the latest moves that have ended. An order can arrive after the end of its move.
	ended []string
}

// ServeHTTP serves [volumeapi.AgentPath].
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	_, _ = io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\n\r\n") // Serve sees a broken connection
	s.Serve(r.Context(), conn)
}

// Serve carries out one order, and closes the connection.
func (s *Server) Serve(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	j := &job{conn: volumeapi.NewConn(ctx, impatient{conn, cancel}, ""), cancel: cancel, done: make(chan struct{})}
	silent := time.AfterFunc(idleTimeout, cancel)
	if m, err := j.conn.Next(); silent.Stop() && err == nil && m.Order != nil {
		j.Order = *m.Order
		_ = j.conn.Finish(s.do(tenant.With(ctx, j.Namespace), j)) // nobody is left to tell
	}
}

// A job is an order that is being carried out.
type job struct {
	volumeapi.Order
	conn   *volumeapi.Conn
	cancel func()
	done   chan struct{}
	// leave releases the slot of a copy.
	leave func()
	// further is true for a part of a copy that has its slot already.
	further bool
}

func (s *Server) do(ctx context.Context, j *job) (r volumeapi.Result, err error) {
	if !validNames.MatchString(j.Volume + j.Move) {
		return r, volumestore.ErrName
	}
	if (j.Action == volumeapi.Suspend || j.Action == volumeapi.Upload) && s.Try != nil {
		return r, s.try(ctx, j)
	} else if j.Action != volumeapi.Receive {
		go func() { _, _ = j.conn.Wait(); j.cancel() }()
	}
	switch j.Action {
	case volumeapi.Inspect:
		return s.inspect(ctx, j.Order)
	case volumeapi.Enumerate:
		return r, s.list(j)
	case volumeapi.SetLabel:
		return r, s.Store.SetLabel(j.Volume, j.Label)
	case volumeapi.Erase:
		return s.erase(ctx, j.Order)
	case volumeapi.Accept:
		return r, s.Store.Accept()
	case volumeapi.Send:
		return s.exclusively(ctx, j, s.send)
	case volumeapi.Capture:
		return s.exclusively(ctx, j, s.capture)
	case volumeapi.Receive:
		return s.exclusively(ctx, j, s.receive)
	case volumeapi.Duplicate:
		return s.duplicate(ctx, j)
	case volumeapi.Keep, volumeapi.Drop:
		return r, s.endMove(ctx, j)
	}
	return r, fmt.Errorf("%s %q: upgrade it", volumeapi.UnknownAction, j.Action)
}

func (s *Server) tidy(erase func() error) {
	if err := erase(); err != nil {
		s.Log.Warn("erasing an unused copy of a volume failed: the next agent tries again", "error", err)
	}
}

func (s *Server) inspect(ctx context.Context, o volumeapi.Order) (r volumeapi.Result, err error) {
	if err := s.Store.Check(); err != nil {
		return r, err
	}
	path, volume := string(s.Store), o.Volume
	if _, err := os.Stat(path); err != nil { // there was no volume yet
		path = filepath.Dir(path)
	}
	if r.Disk, err = s.Disk(path); err != nil || volume == "" {
		return r, err
	}
	if r.Move, err = s.markedBy(volume); err != nil {
		return r, err
	}
	dir, err := s.Store.Open(ctx, volume)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	} else if err != nil {
		return r, err
	}
	if r.Exists = true; !o.Brief {
		used, _ := diskusage.Of(ctx, dir) // an estimate is enough
		r.Bytes, r.Entries = used.Bytes, used.Inodes
	}
	if o.Capacity > 0 {
		if vm := s.vmOf(dir); vm != nil {
			r.Lacks = vm.Lacks(dir, o.Capacity)
		}
	}
	if o.Probe {
		if r.User, err = s.userOf(dir); err != nil {
			return r, err
		}
	}
	r.Size, err = s.Store.Size(volume)
	return r, cmp.Or(err, ctx.Err())
}
