package agent

import (
	"encoding/json"
	"errors"
	"io"
	"reflect"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vm"
)

// This file bounds the memory that a list of files takes: in the agent, and as files.

// maxEntry bounds one entry, which the agent has in memory several times. JSON can make a text six times as long.
const maxEntry = 16 << 20

// entryReader fails when an entry is too long.
type entryReader struct {
	list io.Reader
	left int
}

func (r *entryReader) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, errors.New("a file, or the variables of a container, exceed 16 MiB as JSON: mount large values as files")
	}
	n, err := r.list.Read(p[:min(len(p), r.left)])
	r.left -= n
	return n, err
}

// belongsTo takes the pod's namespace from the name of a log.
func (w *writer) belongsTo(log string) {
	if w.room != nil {
		w.room.SetNamespace(tenant.OfLog(log))
	}
}

func (w *writer) take(bytes, inodes int) error {
	if w.room == nil {
		return nil
	}
	return w.room.Take(bytes, inodes)
}

// takeJSON makes room for a file with a value.
func (w *writer) takeJSON(value any) error {
	data, _ := json.Marshal(value) // it has come as JSON
	return w.take(len(data), 2)
}

// writeInputs writes the inputs of a container, if they have changed.
func (w *writer) writeInputs(c *inputs.Container) error {
	if old, err := inputs.In(w.root).Read(c.Task); err == nil && reflect.DeepEqual(&old.Container, c) {
		return nil
	}
	if err := w.takeJSON(c); err != nil {
		return err
	}
	return inputs.In(w.root).Write(c)
}

// makeDisk begins a disk of a VM.
func (w *writer) makeDisk(e agentapi.Entry) (vm.Files, error) {
	if !e.Memory {
		return w.beginDisk(e)
	}
	if err := w.takeJSON(e.Process); err != nil {
		return nil, err
	}
	files, err := w.beginDisk(e)
	if err != nil || files == nil {
		return files, err
	}
	return memoryDisk{files, w}, nil
}

// memoryDisk is a disk of a VM among the pod's files.
type memoryDisk struct {
	vm.Files
	w *writer
}

func (d memoryDisk) Add(e agentapi.Entry) error {
	if err := d.w.take(len(e.File)+len(e.Data), 0); err != nil {
		return err
	}
	return d.Files.Add(e)
}

// skipped takes the rest of the files for which there is no room.
type skipped struct{}

func (skipped) Add(agentapi.Entry) error { return nil }
func (skipped) Commit() error            { return nil }
func (skipped) Abandon() error           { return nil }
