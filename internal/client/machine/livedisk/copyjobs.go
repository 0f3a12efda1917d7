package livedisk

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/monitor"
)

const (
	// largestCopy bounds the bitmaps in qemu, and the tables in the file.
	largestCopy = 16 << 40
	// progressPoll is the interval at which the progress of a copy is read. It has no event.
	progressPoll = 10 * time.Second
)

// addTarget gives qemu the file for the copy of the nth disk.
func addTarget(
	ctx context.Context, q monitor.Monitor, n int, d Disk, create func() (*os.File, error),
) (*diskCopy, error) {
	size, err := q.SizeOf(ctx, d.ID)
	if err != nil {
		return nil, err
	} else if size > largestCopy {
		return nil, fmt.Errorf("%s has more than %d TiB: stop the pod", d, largestCopy>>40)
	}
	c, err := newDiskCopy(d, size, create)
	if err != nil {
		return nil, err
	}
	return c, q.AddCopyTarget(ctx, n, c.file, size)
}

// awaitCopies waits until that many jobs have succeeded.
func (w *Disks) awaitCopies(ctx context.Context, count int) error {
	changed, stop := w.machine.Monitor.Watch(monitor.JobChanged)
	defer stop()
	for copied := make([]int64, count); timeutil.Sleep(ctx, 100*time.Millisecond); {
		jobs, err := w.machine.Monitor.Copies(ctx)
		if err != nil {
			return err
		} else if len(jobs) != count {
			return errors.New("qemu has lost the copy")
		}
		left := 0
		for i, job := range jobs {
			if job.Progress > copied[i] {
				copied[i] = job.Progress
				w.Copied.Add(1)
			}
			if job.Error != "" {
				return fmt.Errorf("qemu cannot copy a disk: %.300s", job.Error)
			} else if !job.Concluded() {
				left++
			}
		}
		if left == 0 {
			return nil
		}
		select {
		case <-changed:
		case <-time.After(progressPoll):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// DropCopies removes all copies from qemu, such as that of a killed agent. Only an operation may call it.
func (w *Disks) DropCopies(ctx context.Context) (err error) {
	if !w.tidy {
		err = w.machine.Monitor.DropCopies(ctx)
	}
	w.tidy = err == nil
	return err
}
