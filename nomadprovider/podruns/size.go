package podruns

import "github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"

type resized struct {
	ID   string      `json:"id"`
	Size inputs.Size `json:"size"`
}

// WriteSize replaces [Run.Size] of the run with a Docker ID.
func (d Dir) WriteSize(name, id string, size inputs.Size) error {
	return write(d.path(name)+sizeExt, resized{id, size})
}

func (d Dir) size(name string, r *Run) inputs.Size {
	var last resized
	if read(d.path(name)+sizeExt, &last) == nil && last.ID == r.ID {
		return last.Size
	}
	return r.Size
}
