package agent

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/safedir"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// validVolume matches the names of PersistentVolumes.
var validVolume = regexp.MustCompile(`^[a-z0-9-]+$`)

// serveStorage creates or deletes a PersistentVolume.
func (a *Agent) serveStorage(w http.ResponseWriter, r *http.Request) {
	name := r.URL.Query().Get(agentapi.VolumeParam)
	if !validVolume.MatchString(name) {
		http.Error(w, fmt.Sprintf("invalid volume name %q", name), http.StatusBadRequest)
		return
	}
	at := podfiles.Persistent(a.Allocations, name)
	var err error
	if r.Method == http.MethodDelete {
		err = safedir.RemoveAll(at)
	} else {
		err = makeVolume(at)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// makeVolume creates a directory that is writable for all users. It does not change an existing directory.
func makeVolume(at string) error {
	if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
		return err
	}
	if err := os.Mkdir(at, 0o777); err != nil {
		if errors.Is(err, fs.ErrExist) {
			return nil
		}
		return err
	}
	return os.Chmod(at, 0o777) // Mkdir applies the umask
}
