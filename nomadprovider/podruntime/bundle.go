package podruntime

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
)

// metadata is what the create command saves for later runc commands on the same container. It is stored in the
// container's OCI bundle directory.
type metadata struct {
	// Address is the pod's IP address.
	Address string `json:"address,omitempty"`
	// RootID is the client's ID of the pod's root. It is 0 without a user namespace.
	RootID int `json:"rootID,omitempty"`
	// Name identifies the container's record of starts and exits (package podruns). It is empty if there is no record.
	Name string `json:"name,omitempty"`
	// Sleeper is true if the container runs the sleeper process instead of its real program.
	Sleeper bool `json:"standIn,omitempty"`
	// Failed is true if the container runs the replacement of [call.replaceFailed].
	Failed bool `json:"failed,omitempty"`
	// Log is the path of the container's log.
	Log string `json:"log,omitempty"`
	// Message is the path of the file with the termination message.
	Message string `json:"message,omitempty"`
	// Image is Docker's ID of the container's image.
	Image string `json:"image,omitempty"`
	// ImageName is the name of that image in the container's inputs, or empty.
	ImageName string `json:"imageName,omitempty"`
	// Size is the one in those inputs.
	Size inputs.Size `json:"size,omitzero"`
	// StopSignal is the signal with which Docker stops the container, or empty for SIGTERM.
	StopSignal string `json:"stopSignal,omitempty"`
	// PIDFile is where runc has written the process ID of the container.
	PIDFile string `json:"pidFile,omitempty"`
	// OOMCounter is the result of [call.oomCounter].
	OOMCounter string `json:"oomCounter,omitempty"`
	// EarlierOOMKills is what that file had before the container's start.
	EarlierOOMKills uint64 `json:"earlierOOMKills,omitempty"`
	// Keeper is set if the container runs in its pod's own kernel.
	Keeper keeperapi.Keeper `json:"keeper,omitzero"`
	// MemoryLimit is the container's, in bytes, for [explain].
	MemoryLimit int64 `json:"memoryLimit,omitempty"`
}

// The files in the bundle directory.
const (
	metadataFile = "pod-notes"
	specFile     = "config.json"
)

// ownSpec returns the specification with which the container's program has started.
func (c *call) ownSpec() (object, error) {
	spec, err := read(filepath.Join(filepath.Dir(c.log), ownSpecFile))
	if errors.Is(err, fs.ErrNotExist) {
		return read(filepath.Join(filepath.Dir(c.log), specFile))
	}
	return spec, err
}

func (c *call) writeMetadata(m metadata) error {
	data, err := json.Marshal(m)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(c.bundle, metadataFile), data, 0o600)
}

// readMetadata returns the metadata that the create command has saved in the bundle directory. Later commands have no
// --bundle flag, so the directory is derived from the path of runc's log file. The metadata is empty for a container
// that does not belong to a pod.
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
