package vm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// qemu copies a disk with a backup job. That saves each cluster before the guest overwrites it, and fails the guest's
// write if it cannot. So the job's target is a quorum of the file and a device that discards all, of which one is
// enough. A full disk then leaves a gap in the file, which [diskCopy.finish] finds.

// copyPrefix begins the names of the jobs, the targets and the descriptors of a copy in qemu.
const copyPrefix = "copy-"

const (
	// largestCopy bounds the bitmaps in qemu, and the tables in the file.
	largestCopy = 16 << 40
	// copyWorkers bounds a job's buffers, of 1 MiB each. qemu's default of 64 could exceed its memory limit.
	copyWorkers = 4
	// copyCache bounds the tables that qemu keeps of a target, for the same reason. Its default is up to 32 MiB.
	copyCache = mebibyte
)

func copyName(n int) string { return copyPrefix + strconv.Itoa(n) }

// addTarget gives qemu the file for the copy of the nth disk.
func addTarget(q *qmp, n int, d claimDisk, create func() (*os.File, error)) (*diskCopy, error) {
	size, err := q.sizeOf(d.ID)
	if err != nil {
		return nil, err
	} else if size > largestCopy {
		return nil, fmt.Errorf("%s has more than %d TiB: stop the pod", d, largestCopy>>40)
	}
	c, err := newDiskCopy(d, size, create)
	if err != nil {
		return nil, err
	}
	var set struct {
		ID int `json:"fdset-id"`
	}
	if err := q.runWith(c.file, "add-fd", map[string]any{"opaque": copyName(n)}, &set); err != nil {
		return nil, err
	}
	file := map[string]any{
		"driver": "qcow2", "backing": nil, "detect-zeroes": "on", "cache": map[string]any{"no-flush": true},
		"l2-cache-size": copyCache,
		"file":          map[string]any{"driver": "file", "filename": fmt.Sprint("/dev/fdset/", set.ID), "locking": "off"},
	}
	err = q.run("blockdev-add", map[string]any{
		"driver": "quorum", "node-name": copyName(n), "vote-threshold": 1, "read-pattern": "fifo",
		"children": []any{file, map[string]any{"driver": "null-co", "size": size}},
	}, nil)
	if err != nil {
		return nil, err
	}
	// The target has its own descriptor. qemu 7.2 closes this one only while the guest runs, and a full disk pauses that.
	return c, q.run("remove-fd", map[string]any{"fdset-id": set.ID}, nil)
}

// startCopies starts all jobs between the same two writes of the guest.
func startCopies(q *qmp, disks []claimDisk, speed int64) error {
	var actions []any
	for n, d := range disks {
		actions = append(actions, map[string]any{"type": "blockdev-backup", "data": map[string]any{
			"job-id": copyName(n), "device": d.ID, "target": copyName(n), "sync": "full", "auto-dismiss": false,
			"speed": speed, "x-perf": map[string]any{"max-workers": copyWorkers},
		}})
	}
	return q.run("transaction", map[string]any{"actions": actions}, nil)
}

type copyJob struct {
	ID, Status, Error string
	Copied            int64 `json:"current-progress"`
}

func (j copyJob) concluded() bool { return j.Status == "concluded" }

func (m *qmp) copyJobs() (jobs []copyJob, err error) {
	var all []copyJob
	err = m.run("query-jobs", nil, &all)
	for _, job := range all {
		if strings.HasPrefix(job.ID, copyPrefix) {
			jobs = append(jobs, job)
		}
	}
	return jobs, err
}

// awaitCopies waits until that many jobs have succeeded. It polls, because others need the socket meanwhile.
func (v *VM) awaitCopies(ctx context.Context, p *process, count int) error {
	copied := make([]int64, count)
	for left := count; left > 0; {
		if !timeutil.Sleep(ctx, 2*diskPoll) {
			return ctx.Err()
		}
		var jobs []copyJob
		err := v.request(ctx, p, func(q *qmp, _ string) (err error) { jobs, err = q.copyJobs(); return err })
		if err != nil {
			return err
		} else if len(jobs) != count {
			return errors.New("qemu has lost the copy")
		}
		left = 0
		for i, job := range jobs {
			if job.Copied > copied[i] {
				copied[i] = job.Copied
				p.disks.copied.Add(1)
			}
			if job.Error != "" {
				return fmt.Errorf("qemu cannot copy a disk: %.300s", job.Error)
			} else if !job.concluded() {
				left++
			}
		}
	}
	return nil
}

// dropCopies removes all jobs, targets and descriptors of copies from qemu, whoever has made them.
func (v *VM) dropCopies(ctx context.Context, p *process) error {
	if p.disks.tidy {
		return nil
	}
	err := v.request(ctx, p, func(q *qmp, _ string) error {
		if err := q.dropCopyJobs(); err != nil {
			return err
		}
		var nodes []struct {
			Name string `json:"node-name"`
		}
		var sets []struct {
			ID  int `json:"fdset-id"`
			Fds []struct{ Opaque string }
		}
		err := errors.Join(q.run("query-named-block-nodes", map[string]any{"flat": true}, &nodes),
			q.run("query-fdsets", nil, &sets))
		for _, node := range nodes {
			if err == nil && strings.HasPrefix(node.Name, copyPrefix) {
				err = q.run("blockdev-del", map[string]any{"node-name": node.Name}, nil)
			}
		}
		for _, set := range sets {
			if err == nil && len(set.Fds) > 0 && strings.HasPrefix(set.Fds[0].Opaque, copyPrefix) {
				// qemu can have closed it with its target.
				_ = q.run("remove-fd", map[string]any{"fdset-id": set.ID}, nil)
			}
		}
		return err
	})
	p.disks.tidy = err == nil
	return err
}

func (m *qmp) dropCopyJobs() error {
	for {
		jobs, err := m.copyJobs()
		if err != nil || len(jobs) == 0 {
			return err
		}
		if job := jobs[0]; job.concluded() {
			err = m.run("job-dismiss", map[string]any{"id": job.ID}, nil)
		} else {
			_ = m.run("job-cancel", map[string]any{"id": job.ID}, nil) // it may be ending by itself
			err = m.await("JOB_STATUS_CHANGE")
		}
		if err != nil {
			return err
		}
	}
}
