// Package pidhold keeps the kernel from using the process IDs of Nomad's ended plugins again.
//
// A Nomad client stores the IDs of each task's plugins, executor and logmon, until it deletes the allocation. At its
// start, it connects to all of them, also to those of finished tasks. If that fails, old versions kill the process with
// that ID (hashicorp/nomad#23969), which by then can belong to a pod. So a zombie takes each such ID. A signal does
// nothing to it.
//
// To delete the allocation instead would also delete the log of an ended VM. And for our own agents, the token of
// nomad-kubelet would need the right to submit raw_exec jobs.
package pidhold

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/moby/sys/atomicwriter"
	"golang.org/x/time/rate"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
)

// Needed reports whether a version of Nomad kills the former IDs of its plugins. So does an unknown version.
func Needed(nomadVersion string) bool { return versions.Older(nomadVersion, "1.9.1") }

const (
	// interval is the time between two passes. The plugins of a shorter task can be missed.
	interval = 2 * time.Second
	// maxPlugins bounds the number of zombies. Each task has two plugins.
	maxPlugins = 2048
	// fileName is next to the directory of the allocations. It tells the next agent the IDs.
	fileName = "nomad-kubelet-plugins.json"
)

// plugin is one plugin of one task. After a restart of the task, Nomad stores only the new process.
type plugin struct {
	Allocation string `json:"allocation"`
	Task       string `json:"task"`
	Kind       string `json:"kind"`
}

// record is an entry of the file.
type record struct {
	plugin
	PID int `json:"pid"`
}

type holder struct {
	allocations, file string
	scanner           *scanner
	// pids has the last process of each plugin, and saved has what is in the file.
	pids, saved map[plugin]int
	ids         map[int]*id
}

// id is the state of one process ID.
type id struct {
	// idle counts the passes since a real process had the ID.
	idle int
	held bool
}

// due reports whether the ID should have a zombie. A Nomad that has restarted learns of a plugin's end only by asking
// for the ID each second, and waits for that before it finishes the task. So the ID first stays free for some seconds.
// It is free once more after a minute, in case Nomad was too busy to look.
func (i *id) due() bool { return i.idle > 3 && (i.idle < 30 || i.idle > 32) }

// update creates or removes the zombie.
func (i *id) update(pid int) (err error) {
	if i.idle++; !i.held && inUse(pid) {
		i.idle = 0
	}
	if i.due() && !i.held {
		i.held, err = hold(pid)
	} else if !i.due() {
		i.free(pid)
	}
	return err
}

func (i *id) free(pid int) {
	if i.held {
		release(pid)
		i.held = false
	}
}

// Run holds the IDs for the Nomad client with this directory of allocations, until ctx ends. It needs CAP_SYS_ADMIN.
func Run(ctx context.Context, allocations string, log hclog.Logger) {
	h, seldom := open(allocations), rate.Sometimes{Interval: time.Hour}
	defer h.releaseAll()
	for again := true; again; again = timeutil.Sleep(ctx, interval) {
		if err := h.pass(); err != nil {
			seldom.Do(func() { log.Warn("holding the IDs of Nomad's ended plugins failed, retrying", "error", err) })
		}
	}
}

// open reads the file of the previous agent. A damaged file counts as missing.
func open(allocations string) *holder {
	h := &holder{
		allocations: allocations, file: filepath.Join(filepath.Dir(allocations), fileName),
		scanner: newScanner(allocations), pids: map[plugin]int{}, ids: map[int]*id{},
	}
	var records []record
	if data, err := os.ReadFile(h.file); err == nil && json.Unmarshal(data, &records) == nil {
		for _, r := range records {
			if r.PID > 1 {
				h.pids[r.plugin] = r.PID
			}
		}
	}
	h.saved = maps.Clone(h.pids)
	return h
}

// pass notes the new plugins, and gives a zombie to each noted ID that is free.
func (h *holder) pass() error {
	found, err := h.scanner.newPlugins()
	for _, r := range found {
		if h.pids[r.plugin] != 0 || len(h.pids) < maxPlugins {
			h.pids[r.plugin] = r.PID
		}
	}
	maps.DeleteFunc(h.pids, func(p plugin, _ int) bool {
		_, err := os.Lstat(filepath.Join(h.allocations, p.Allocation))
		return errors.Is(err, fs.ErrNotExist)
	})
	ids := make(map[int]*id, len(h.pids))
	for _, pid := range h.pids {
		ids[pid] = cmp.Or(h.ids[pid], ids[pid], &id{})
	}
	for pid, old := range h.ids {
		if ids[pid] == nil {
			old.free(pid)
		}
	}
	h.ids = ids
	var holdErr error
	for pid, i := range ids {
		holdErr = cmp.Or(holdErr, i.update(pid))
	}
	return errors.Join(err, holdErr, h.save())
}

func (h *holder) save() error {
	if maps.Equal(h.pids, h.saved) {
		return nil
	}
	records := []record{}
	for p, pid := range h.pids {
		records = append(records, record{p, pid})
	}
	slices.SortFunc(records, func(a, b record) int { return a.PID - b.PID })
	data, _ := json.Marshal(records) // strings and numbers
	if err := atomicwriter.WriteFile(h.file, data, 0o600); err != nil {
		return err
	}
	h.saved = maps.Clone(h.pids)
	return nil
}

func (h *holder) releaseAll() {
	for pid, i := range h.ids {
		i.free(pid)
	}
}
