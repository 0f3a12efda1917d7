package agent

import (
	"context"
	"errors"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// validVolume matches the names of PersistentVolumes.
var validVolume = regexp.MustCompile(`^[a-z0-9-]+$`)

func (a *Agent) store() volumestore.Store { return volumestore.Beside(a.Allocations) }

// serveStorage creates, grows or deletes a PersistentVolume.
func (a *Agent) serveStorage(w http.ResponseWriter, r *http.Request) {
	name := r.URL.Query().Get(agentapi.VolumeParam)
	var size int64
	var err error
	if r.URL.Path == agentapi.SizedPath && r.Method != http.MethodDelete {
		if size, err = strconv.ParseInt(r.URL.Query().Get(agentapi.SizeParam), 10, 64); err != nil || size <= 0 {
			http.Error(w, "size: want a positive number of bytes", http.StatusBadRequest)
			return
		}
	}
	switch r.Method {
	case http.MethodPut:
		err = a.store().Make(r.Context(), name, size)
	case http.MethodPatch:
		err = a.store().Grow(r.Context(), name, size, func() bool { return a.volumeIdle(name) })
	case http.MethodDelete:
		err = a.newTransfers().DeleteUnused(r.Context(), name)
	}
	switch {
	case errors.Is(err, volumestore.ErrName):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, volumestore.ErrNoSpace):
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	case errors.Is(err, volumestore.ErrInUse), errors.Is(err, claimlock.ErrBusy):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// openForPod returns the directory of a local volume. The moment between two pods is the chance for a pending growth.
func (a *Agent) openForPod(ctx context.Context, name string) (string, error) {
	if size, _ := a.store().Size(name); size > 0 { // Open reports the error
		err := a.store().Grow(ctx, name, 0, func() bool { return a.volumeIdle(name) })
		if err != nil && !errors.Is(err, volumestore.ErrInUse) {
			a.Log.Warn("growing a volume failed", "volume", name, "error", err)
		}
	}
	return a.store().Open(ctx, name)
}

// volumeIdle reports whether no pod may start a container with a sized volume.
func (a *Agent) volumeIdle(name string) bool {
	allocations, err := os.ReadDir(a.Allocations)
	return err == nil && !slices.ContainsFunc(allocations, func(e os.DirEntry) bool {
		state, err := mountdirs.System.Read(e.Name())
		return err != nil || slices.Contains(state.Prepared, name) && !podruns.System.StartsBlocked(e.Name())
	})
}

// measureSized asks the file system of a sized volume. It returns nil if that is not mounted.
func measureSized(dir string) *agentapi.ClaimStats {
	var st unix.Statfs_t
	on, err := fileSystems(dir)
	if err != nil || unix.Statfs(dir, &st) != nil {
		return nil
	}
	return &agentapi.ClaimStats{At: time.Now(), On: on[0], Whole: true, Used: agentapi.Amount{
		Bytes: int64(st.Blocks-st.Bfree) * int64(st.Bsize), Inodes: int64(st.Files - st.Ffree),
	}}
}

// tidyStore begins to delete what an earlier agent has left unfinished. Call it before the agent serves requests.
func (a *Agent) tidyStore(ctx context.Context) {
	if err := a.store().Recognize(); err != nil {
		a.Log.Error("checking the disk with the volumes failed", "error", err)
	}
	remove := a.store().Leftovers()
	go func() {
		if err := remove(ctx); err != nil {
			a.Log.Warn("deleting unfinished volumes failed", "error", err)
		}
	}()
}
