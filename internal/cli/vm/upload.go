package vm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// uploadTries allows for a restart of the leader or of the agent.
const uploadTries = 3

// upload returns when the VM has the file as its root disk.
func (d *diskFile) upload(ctx context.Context, st *start) error {
	tries, sent := 0, false
	return st.untilPod(ctx, func(pod *corev1.Pod) (bool, error) {
		if pod.Status.Phase == corev1.PodRunning && sent { // the answer to an earlier try was lost
			return true, nil
		} else if pod.Status.Phase == corev1.PodRunning {
			return false, fail(fmt.Errorf("%s was not uploaded, because VM %s has a disk already: use another name",
				d.Name(), st.vm.name))
		} else if pod.Spec.NodeName == "" {
			return false, nil
		}
		conn, err := st.dial(ctx, pod, vmupload.Port)
		if err != nil {
			return false, nil // the pod has no client yet, and its events say why
		}
		defer conn.Close()
		silent := time.AfterFunc(5*time.Second, func() { _ = conn.Close() })
		defer silent.Stop()
		bar := &bar{from: io.NewSectionReader(d, 0, d.size), size: d.size, show: st.show, began: func() { silent.Stop() }}
		err = vmupload.Send(conn, bar, d.size)
		sent = sent || bar.done.Load() == d.size
		_, refused := errors.AsType[vmupload.Refusal](err)
		switch {
		case err == nil:
			st.show.note("Uploaded %s.", volumeapi.FormatBytes(d.size))
			return true, nil
		case errors.Is(err, vmupload.ErrNotReady) || ctx.Err() != nil:
			return false, nil
		case refused:
			return false, fail(fmt.Errorf("upload %s: %w", d.Name(), err))
		}
		if tries++; tries == uploadTries {
			return false, fail(fmt.Errorf("upload %s: %w: run the same command again", d.Name(), err))
		}
		st.show.note("Warning: the upload begins again: %v", err)
		return false, nil
	})
}

// A bar shows how much of a file has been read.
type bar struct {
	from         io.Reader
	size         int64
	done         atomic.Int64
	show         *display
	began        func()
	begin, shown time.Time
}

func (b *bar) Read(p []byte) (int, error) {
	if b.begin.IsZero() {
		b.begin = time.Now()
		b.began()
	}
	n, err := b.from.Read(p)
	if done := b.done.Add(int64(n)); done == b.size {
		b.show.state("The client checks and converts the disk.")
	} else if time.Since(b.shown) > 200*time.Millisecond {
		const width = 30
		full, speed := int(width*done/b.size), float64(done)/max(time.Since(b.begin).Seconds(), 0.1)
		b.shown = time.Now()
		b.show.state(fmt.Sprintf("[%-*s] %d%% of %s, %s/s", width, strings.Repeat("=", full), 100*done/b.size,
			volumeapi.FormatBytes(b.size), volumeapi.FormatBytes(int64(speed))))
	}
	return n, err
}
