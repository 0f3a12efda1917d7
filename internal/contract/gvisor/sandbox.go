package gvisor

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// dir has a file for each running sandbox. Its name is the ID of the pod's allocation, because a pod has at most one.
const dir = "/run/nomad-kubelet/sandboxes"

// CommandSuffix follows Docker's ID of a command in the name of a file in the bundle. The file has the ID that the
// command's process has inside the sandbox.
const CommandSuffix = ".sandbox-pid"

// Timeout limits the calls of runsc for one signal or connection. A sandbox could refuse to answer.
const Timeout = 30 * time.Second

// Sandbox is a running container in gVisor. The runtime stores it, so that the agent can call runsc for it.
type Sandbox struct {
	Runsc string `json:"runsc"`
	// Root is runsc's state directory.
	Root string `json:"root"`
	// ID is Docker's ID of the container.
	ID     string `json:"id"`
	Bundle string `json:"bundle"`
}

// Store makes s the sandbox of an allocation.
func (s *Sandbox) Store(allocation string) error {
	data, _ := json.Marshal(s) // the type always marshals
	file := filepath.Join(dir, allocation)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(file+".new", data, 0o600)); err != nil {
		return err
	}
	return os.Rename(file+".new", file)
}

// Of returns the sandbox of an allocation, or nil if there is none.
func Of(allocation string) (*Sandbox, error) {
	data, err := os.ReadFile(filepath.Join(dir, allocation))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	s := &Sandbox{}
	if err == nil {
		err = json.Unmarshal(data, s)
	}
	if err != nil {
		return nil, fmt.Errorf("read the pod's sandbox: %w", err)
	}
	return s, nil
}

// Forget undoes [Sandbox.Store], unless the allocation has another sandbox by now.
func Forget(allocation, id string) error {
	s, err := Of(allocation)
	if s == nil || s.ID != id {
		return err
	}
	return os.Remove(filepath.Join(dir, allocation))
}

func (s *Sandbox) run(ctx context.Context, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, s.Runsc, append([]string{"--root", s.Root}, args...)...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("runsc %s: %w: %s", args[0], err, bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), err
}

// Forward makes the sandbox connect to a Unix socket, and to a port on its own 127.0.0.1. It then copies between the
// two connections, until one of them has no more data.
func (s *Sandbox) Forward(ctx context.Context, socket string, port int) error {
	_, err := s.run(ctx, "port-forward", "--stream", socket, s.ID, strconv.Itoa(port))
	return err
}

// Signal sends a signal to a command and its descendants, because runsc cannot signal a process group. command is
// Docker's ID of the command.
func (s *Sandbox) Signal(ctx context.Context, command string, signal syscall.Signal) error {
	pid, err := os.ReadFile(filepath.Join(s.Bundle, command+CommandSuffix))
	if err != nil {
		return err
	}
	table, err := s.run(ctx, "ps", s.ID)
	if err != nil {
		return err
	}
	for _, p := range family(table, string(pid)) {
		_, _ = s.run(ctx, "kill", "--pid", p, s.ID, strconv.Itoa(int(signal))) // fails if the process has ended
	}
	return ctx.Err()
}

// family returns a process and its descendants, parents first. table is the output of "runsc ps".
func family(table, pid string) []string {
	header, rows, _ := strings.Cut(table, "\n")
	own, parent := slices.Index(strings.Fields(header), "PID"), slices.Index(strings.Fields(header), "PPID")
	children := map[string][]string{}
	for row := range strings.Lines(rows) {
		if f := strings.Fields(row); min(own, parent) >= 0 && max(own, parent) < len(f) {
			children[f[parent]] = append(children[f[parent]], f[own])
		}
	}
	all := []string{pid}
	for i := 0; i < len(all); i++ {
		all = append(all, children[all[i]]...)
		delete(children, all[i]) // the table comes from the sandbox, and may have a cycle
	}
	return all
}
