package podruntime

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
)

// metadata is the data that later calls for a container need. It is stored in the container's bundle.
type metadata struct {
	// Address is the pod's address.
	Address string `json:"address,omitempty"`
	// Name is the container's name in package podruns, empty if it has no record.
	Name string `json:"name,omitempty"`
	// Placeholder is true if this container is a placeholder for the container Name, which must wait.
	Placeholder bool `json:"standIn,omitempty"`
	// Log is the path of the log, and Message the path of the termination message.
	Log     string `json:"log,omitempty"`
	Message string `json:"message,omitempty"`
}

const metadataFile = "pod-notes"

func (c *call) writeMetadata(m metadata) error {
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.bundle, metadataFile), data, 0o600)
}

// readMetadata returns the metadata from the create call. The file is in the directory of the shim's log, which is the
// bundle. Containers that do not belong to a pod have no metadata.
func (c *call) readMetadata() (m metadata, err error) {
	data, err := os.ReadFile(filepath.Join(filepath.Dir(c.log), metadataFile))
	if errors.Is(err, fs.ErrNotExist) {
		return m, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &m)
	}
	if err != nil {
		err = fmt.Errorf("read the container's metadata: %w", err)
	}
	return m, err
}
