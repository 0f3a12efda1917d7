package monitor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
)

// qemu copies a disk with a backup job. That saves each cluster before the guest overwrites it, and fails the guest's
// write if it cannot. So the job's target is a quorum of the file and a device that discards all, of which one is
// enough. A full disk then leaves a gap in the file, which the caller must find.

// copyPrefix begins the names of the jobs, the targets and the descriptors of a copy in qemu.
const copyPrefix = "copy-"

const (
	// copyWorkers bounds a job's buffers, of 1 MiB each. qemu's default of 64 could exceed its memory limit.
	copyWorkers = 4
	// copyCache bounds the tables that qemu keeps of a target, for the same reason. Its default is up to 32 MiB.
	copyCache = 1 << 20
)

func copyName(n int) string { return copyPrefix + strconv.Itoa(n) }

// AddCopyTarget gives qemu an empty qcow2 file for the copy of the nth drive.
func (m Monitor) AddCopyTarget(ctx context.Context, n int, target *os.File, size int64) error {
	var set struct {
		ID int `json:"fdset-id"`
	}
	add := request{Execute: "add-fd", Arguments: Args{"opaque": copyName(n)}, file: target}
	if err := m.do(ctx, add, &set); err != nil {
		return err
	}
	file := Args{
		"driver": "qcow2", "backing": nil, "detect-zeroes": "on", "cache": Args{"no-flush": true},
		"l2-cache-size": copyCache,
		"file":          Args{"driver": "file", "filename": fmt.Sprint("/dev/fdset/", set.ID), "locking": "off"},
	}
	err := m.Run(ctx, "blockdev-add", Args{
		"driver": "quorum", "node-name": copyName(n), "vote-threshold": 1, "read-pattern": "fifo",
		"children": []any{file, Args{"driver": "null-co", "size": size}},
	}, nil)
	if err != nil {
		return err
	}
	// The target has its own descriptor. qemu 7.2 closes this one only while the guest runs, and a full disk pauses that.
	return m.Run(ctx, "remove-fd", Args{"fdset-id": set.ID}, nil)
}

// StartCopies starts all jobs between the same two writes of the guest.
func (m Monitor) StartCopies(ctx context.Context, drives []string, speed int64) error {
	var actions []any
	for n, drive := range drives {
		actions = append(actions, Args{"type": "blockdev-backup", "data": Args{
			"job-id": copyName(n), "device": drive, "target": copyName(n), "sync": "full", "auto-dismiss": false,
			"speed": speed, "x-perf": Args{"max-workers": copyWorkers},
		}})
	}
	return m.Run(ctx, "transaction", Args{"actions": actions}, nil)
}

// Copies returns the jobs of copies.
func (m Monitor) Copies(ctx context.Context) ([]Job, error) { return m.jobs(ctx, copyPrefix) }

// DropCopies removes all jobs, targets and descriptors of copies from qemu, whoever has made them.
func (m Monitor) DropCopies(ctx context.Context) error {
	ctx, cancel := m.limit(ctx)
	defer cancel()
	if err := m.Await(ctx, func() (bool, error) { return m.dropCopyJobs(ctx) }, JobChanged); err != nil {
		return err
	}
	var nodes []struct {
		Name string `json:"node-name"`
	}
	var sets []struct {
		ID  int `json:"fdset-id"`
		Fds []struct{ Opaque string }
	}
	err := errors.Join(m.Run(ctx, "query-named-block-nodes", Args{"flat": true}, &nodes),
		m.Run(ctx, "query-fdsets", nil, &sets))
	for _, node := range nodes {
		if err == nil && strings.HasPrefix(node.Name, copyPrefix) {
			err = m.Run(ctx, "blockdev-del", Args{"node-name": node.Name}, nil)
		}
	}
	for _, set := range sets {
		if err == nil && len(set.Fds) > 0 && strings.HasPrefix(set.Fds[0].Opaque, copyPrefix) {
			// qemu can have closed it with its target.
			_ = m.Run(ctx, "remove-fd", Args{"fdset-id": set.ID}, nil)
		}
	}
	return err
}

func (m Monitor) dropCopyJobs(ctx context.Context) (gone bool, err error) {
	jobs, err := m.Copies(ctx)
	gone = true
	for _, job := range jobs {
		if err != nil {
			break
		} else if job.Concluded() {
			err = m.Run(ctx, "job-dismiss", Args{"id": job.ID}, nil)
		} else {
			gone, _ = false, m.Run(ctx, "job-cancel", Args{"id": job.ID}, nil) // it may be ending by itself
		}
	}
	return gone, err
}
