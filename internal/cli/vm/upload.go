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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmupload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// uploadTries allows for a restart of the leader or of the agent.
const uploadTries = 3

// upload returns when the VM has the file as its root disk.
func (d *diskFile) upload(ctx context.Context, st *start) error {
	confirmed := false
	for tries := 1; ; tries++ {
		if waits, err := st.untilAwaitsDisk(ctx); err != nil {
			return err
		} else if !waits && confirmed { // only the result of the last try was lost
			return nil
		} else if !waits {
			return fmt.Errorf("%s was not uploaded, because VM %s has a disk already: use another name", d.Name(), st.vm.name)
		}
		m, _, err := st.findAgain(ctx, st.vm) // its root claim is new
		if err != nil {
			return err
		} else if m.root() == nil || m.pod == nil {
			return fmt.Errorf("VM %s has ended", m.name)
		}
		o := st.newOrder(m, vmorder.Upload, "")
		confirmed = false
		err = o.carryOut(ctx, parts{
			started:    func(ctx context.Context) error { return d.send(ctx, o, m.pod) },
			confirmed:  func(context.Context) error { confirmed = true; return nil },
			completing: "The client writes the disk.",
		})
		_, refused := errors.AsType[vmupload.Refusal](err)
		switch {
		case err == nil:
			st.show.note("Uploaded %s.", volumeapi.FormatBytes(d.size))
			return nil
		case refused || ctx.Err() != nil || o.last.State == vmorder.Placed:
			return fmt.Errorf("upload %s: %w", d.Name(), err)
		case tries == uploadTries:
			return fmt.Errorf("upload %s: %w: run the same command again", d.Name(), err)
		}
		st.show.note("Warning: the upload begins again: %v", err)
	}
}

// untilAwaitsDisk returns false if the VM runs instead.
func (st *start) untilAwaitsDisk(ctx context.Context) (waits bool, _ error) {
	err := st.untilPod(ctx, func(pod *corev1.Pod) (bool, error) {
		if pod.Status.Phase == corev1.PodRunning || pod.Spec.NodeName == "" {
			return pod.Status.Phase == corev1.PodRunning, nil
		}
		claims := st.kube.CoreV1().PersistentVolumeClaims(st.namespace)
		if root, err := claims.Get(ctx, st.vm.disks[0].claimName, metav1.GetOptions{}); err == nil && vmorder.Of(root).Open() {
			return false, fail(st.awaitTurn(ctx, st.vm.name, root, vmorder.Of(root)))
		}
		ctx, cancel := context.WithTimeout(ctx, greetingPatience)
		defer cancel()
		if conn, err := st.dial(ctx, pod, vmupload.Port); err == nil { // otherwise, the events of the pod say why
			defer conn.Close()
			waits = vmupload.Awaits(conn)
		}
		return waits, nil
	})
	return waits, err
}

const greetingPatience = 5 * time.Second

// send returns when the agent has checked the file.
func (d *diskFile) send(ctx context.Context, o *order, pod *corev1.Pod) error {
	return o.until(ctx, func() (bool, error) {
		conn, err := o.dial(ctx, pod, vmupload.Port)
		if err != nil {
			return false, err
		}
		defer conn.Close()
		silent := time.AfterFunc(greetingPatience, func() { _ = conn.Close() })
		defer silent.Stop()
		bar := &bar{from: io.NewSectionReader(d, 0, d.size), size: d.size, show: o.show, began: func() { silent.Stop() }}
		err = vmupload.Send(conn, o.last.ID, bar, d.size)
		if errors.Is(err, vmupload.ErrNotReady) || ctx.Err() != nil { // the order is on its way to the agent
			return false, nil
		} else if _ = conn.Close(); err != nil { // so that the result has the agent's cause
			soon, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_ = o.await(soon, vmorder.Done, "")
		}
		return true, fail(err)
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
