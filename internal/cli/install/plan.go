// Package install sets up and removes the parts of nomad-kubelet that the Helm chart cannot manage: the objects in
// Nomad, and the files on Nomad clients. It also checks an installation (status.go, smoketest.go).
//
// Each operation first compares the current state with the goal, and returns a [Plan]. So a failed operation can be
// repeated. An empty plan proves that nothing is left to do.
package install

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/moby/sys/atomicwriter"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
)

// Change is one step of a [Plan].
type Change struct {
	Action string
	Reason string
	apply  func() error
}

func (c Change) write(w io.Writer) {
	printable.Fprintf(w, "- %s\n", c.Action)
	for line := range strings.Lines(c.Reason) {
		printable.Fprintf(w, "    %s\n", strings.TrimSuffix(line, "\n"))
	}
}

// Plan lists changes in the order in which they must be applied.
type Plan []Change

func (p *Plan) add(action, reason string, apply func() error) {
	*p = append(*p, Change{action, reason, apply})
}

// Run prints each change. If apply is true, it also applies the changes, and stops at the first error.
func (p Plan) Run(w io.Writer, apply bool) error {
	for _, c := range p {
		c.write(w)
		if apply {
			if err := c.apply(); err != nil {
				return fmt.Errorf("%s: %w", c.Action, err)
			}
		}
	}
	if len(p) == 0 {
		fmt.Fprintln(w, "Nothing to change.")
	} else if !apply {
		fmt.Fprintln(w, "Nothing was changed. Add --apply to make these changes.")
	}
	return nil
}

// writeFile adds a change that writes the file, unless the file already has this content.
func (p *Plan) writeFile(path string, data []byte, mode fs.FileMode, reason string) {
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, data) {
		return
	}
	// If the path is a symbolic link, write to its target. Keep the permissions of an existing file.
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	if info, err := os.Stat(path); err == nil {
		mode = info.Mode().Perm()
	}
	p.add("write "+path, reason, func() error {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		// Replace the file atomically, because it may be a running program.
		return atomicwriter.WriteFile(path, data, mode)
	})
}
