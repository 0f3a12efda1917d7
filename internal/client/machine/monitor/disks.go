package monitor

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
)

// A Drive is a disk as qemu has opened it.
type Drive struct {
	Device   string
	IOStatus string `json:"io-status"`
	Inserted struct {
		Node  string `json:"node-name"`
		Depth int    `json:"backing_file_depth"`
		Image struct {
			Size    int64 `json:"virtual-size"`
			Details struct {
				Data struct {
					File string `json:"data-file"`
				}
			} `json:"format-specific"`
		}
	}
}

// IsFull reports whether a write has failed for lack of space.
func (d Drive) IsFull() bool { return d.IOStatus == "nospace" }

// HasOtherFiles reports whether the header has made qemu open another file.
func (d Drive) HasOtherFiles() bool {
	return d.Inserted.Depth > 0 || d.Inserted.Image.Details.Data.File != ""
}

// Drives returns all drives.
func (m Monitor) Drives(ctx context.Context) (drives []Drive, err error) {
	err = m.Run(ctx, "query-block", nil, &drives)
	return drives, err
}

// BytesRead returns how much the guest has read from all drives.
func (m Monitor) BytesRead(ctx context.Context) (sum int64, err error) {
	var drives []struct {
		Stats struct {
			Read int64 `json:"rd_bytes"`
		}
	}
	err = m.Run(ctx, "query-blockstats", nil, &drives)
	for _, d := range drives {
		sum += d.Stats.Read
	}
	return sum, err
}

// SizeOf returns the capacity of a drive, as the guest sees it.
func (m Monitor) SizeOf(ctx context.Context, drive string) (int64, error) {
	drives, err := m.Drives(ctx)
	if err != nil {
		return 0, err
	}
	for _, d := range drives {
		if d.Device == drive && d.Inserted.Image.Size > 0 {
			return d.Inserted.Image.Size, nil
		}
	}
	return 0, fmt.Errorf("qemu does not have the drive %s", drive)
}

// Resize sets the capacity of a drive.
func (m Monitor) Resize(ctx context.Context, drive string, bytes int64) error {
	return m.Run(ctx, "block_resize", Args{"device": drive, "size": bytes}, nil)
}

// ResizeNode is [Monitor.Resize] for a disk that has only the name of a node.
func (m Monitor) ResizeNode(ctx context.Context, node string, bytes int64) error {
	return m.Run(ctx, "block_resize", Args{"node-name": node, "size": bytes}, nil)
}

// A Job is work that qemu does in the background.
type Job struct {
	ID, Status, Error string
	Progress          int64 `json:"current-progress"`
}

// Concluded reports whether the job has succeeded or failed.
func (j Job) Concluded() bool { return j.Status == "concluded" }

func (m Monitor) jobs(ctx context.Context, prefix string) (jobs []Job, err error) {
	err = m.Run(ctx, "query-jobs", nil, &jobs)
	return slices.DeleteFunc(jobs, func(j Job) bool { return !strings.HasPrefix(j.ID, prefix) }), err
}

// A SnapshotAction is what [Monitor.Snapshot] does.
type SnapshotAction string

const (
	Save SnapshotAction = "save"
	Load SnapshotAction = "load"
	// Delete also succeeds if there is no snapshot.
	Delete SnapshotAction = "delete"
)

// Snapshot acts on the snapshot with the memory in a node, and waits for the result.
func (m Monitor) Snapshot(ctx context.Context, action SnapshotAction, node, tag string) error {
	ctx, cancel := m.limit(ctx)
	defer cancel()
	id := "job-" + rand.Text() // an earlier agent may have left its job behind
	arguments := Args{"job-id": id, "tag": tag, "devices": []string{node}}
	if action != Delete {
		arguments["vmstate"] = node
	}
	if err := m.Run(ctx, "snapshot-"+string(action), arguments, nil); err != nil {
		return err
	}
	return m.Await(ctx, func() (bool, error) {
		switch jobs, err := m.jobs(ctx, id); {
		case err != nil || len(jobs) == 0 || !jobs[0].Concluded():
			return false, err
		case jobs[0].Error != "":
			return true, fmt.Errorf("%s the snapshot: %.*s", action, maxError, jobs[0].Error)
		}
		return true, nil
	}, JobChanged)
}
