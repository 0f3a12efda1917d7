package agent

import (
	"context"
	"errors"
	"net/http"
	"regexp"
	"strconv"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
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
		err = a.store().Grow(r.Context(), name, size, func() bool { return false })
	case http.MethodDelete:
		err = a.store().Delete(r.Context(), name)
	}
	switch {
	case errors.Is(err, volumestore.ErrName):
		http.Error(w, err.Error(), http.StatusBadRequest)
	case errors.Is(err, volumestore.ErrNoSpace):
		http.Error(w, err.Error(), http.StatusInsufficientStorage)
	case errors.Is(err, volumestore.ErrInUse):
		http.Error(w, err.Error(), http.StatusConflict)
	case err != nil:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// tidyStore begins to delete what an earlier agent has left unfinished. Call it before the agent serves requests.
func (a *Agent) tidyStore(ctx context.Context) {
	remove := a.store().Leftovers()
	go func() {
		if err := remove(ctx); err != nil {
			a.Log.Warn("deleting unfinished volumes failed", "error", err)
		}
	}()
}
