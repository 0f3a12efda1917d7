package agent

import (
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
)

// ListVolumes writes the local volumes of this client as JSON. It must run in the Nomad task of the agent.
func ListVolumes(out io.Writer) error {
	own := os.Getenv("NOMAD_ALLOC_DIR")
	if own == "" {
		return errors.New("NOMAD_ALLOC_DIR is not set: use kubectl nomad volume list")
	}
	listing, err := volumestore.Beside(filepath.Dir(filepath.Dir(own))).List()
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(listing)
}
