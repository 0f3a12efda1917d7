// Package diskfile creates and checks the files that qemu opens as the disks of a VM.
package diskfile

import (
	"path/filepath"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

const mebibyte = 1 << 20

// The agent's marks in [vmspec.State].
const (
	// SavedFile has the fingerprint of a suspended VM.
	SavedFile = vmspec.State + "/suspended.json"
	// UnfinishedFile exists during a save and during a resume.
	UnfinishedFile = vmspec.State + "/suspended.unfinished"
	// GrowingFile exists from before the disk of a mounted claim grows, until the guest has grown its file systems. So the
	// next agent goes on, and in a root volume, so does the pod that resumes the guest.
	GrowingFile = vmspec.State + "/growing"
)

// A Dir is the directory in which qemu starts: that of its Nomad task.
type Dir string

// Path resolves a path that may be relative to the directory.
func (dir Dir) Path(name string) string {
	if filepath.IsAbs(name) {
		return name
	}
	return filepath.Join(string(dir), name)
}

// Has reports whether there is an entry of any type.
func (dir Dir) Has(name string) bool { return safefile.Exists(dir.Path(name)) }
