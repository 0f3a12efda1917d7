package vm

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// slowestSave is the speed in bytes a second for which the default of --timeout is enough.
const slowestSave = 20 << 20

func suspendCommand(f *flags) *cobra.Command {
	var limit time.Duration
	cmd := &cobra.Command{
		Use: "suspend NAME", Short: "Save the memory of a VM, and stop it", Args: cobra.ExactArgs(1),
		Long: `Save the memory of a VM, and stop it.

If the save fails or the command is interrupted, the guest goes on.`,
	}
	cmd.Flags().DurationVar(&limit, "timeout", 0,
		"how long to wait for the result; 0 means no limit (default 30m, and 1m for each 1.2Gi of memory)")
	return f.command(cmd, func(ctx context.Context, s *session, args []string) error {
		m, _, err := s.findIdle(ctx, args[0])
		if err != nil {
			return err
		}
		if !cmd.Flags().Changed("timeout") {
			r := m.container().Resources
			limit = usualTimeout + time.Duration(max(r.Requests.Memory().Value(), r.Limits.Memory().Value())/slowestSave)*time.Second
		}
		ctx, cancel := withTimeout(ctx, limit)
		defer cancel()
		if err := (power{session: s, vm: m}).suspend(ctx); err != nil {
			return err
		}
		s.report(m)
		return nil
	})
}

func canSuspend(annotations map[string]string) bool {
	return annotations[translate.AnnotationVMOnStop] == suspend || annotations[translate.AnnotationVMOnStop] == onRequest
}

// suspend stops the VM only when its memory is saved.
func (p power) suspend(ctx context.Context) error {
	m := p.vm
	switch {
	case m.suspended():
		return nil
	case m.pod == nil || m.pod.Status.Phase != corev1.PodRunning || m.pod.DeletionTimestamp != nil || !m.on():
		return fmt.Errorf("VM %s does not run (%s), so it has no memory to save", m.name, m.state())
	case m.set == nil:
		return m.checkLasting()
	case !canSuspend(m.pod.Annotations) || !canSuspend(m.template.Annotations) || m.root() == nil:
		return fmt.Errorf("VM %s has no place for its memory: give its template the annotation %s: %s, which restarts it",
			m.name, translate.AnnotationVMOnStop, onRequest)
	}
	if err := m.checkStoppable(); err != nil {
		return err
	}
	o, e := p.newOrder(m, vmorder.Suspend, ""), p.beginEnd(ctx, m)
	o.waiter, e.goal = e.waiter, "the suspend"
	p.show.note("Saving the memory.")
	err := o.carryOut(ctx, parts{confirmed: func(ctx context.Context) error {
		ctx, cancel := cleanUpContext(ctx) // after Ctrl-C, nobody would know whether the VM stops
		defer cancel()
		err := p.switchOff(ctx, true)
		if err != nil && p.reload(ctx) == nil && m.on() && m.template.Annotations[translate.AnnotationVMOnStop] == onRequest {
			err = errors.Join(err, p.askEnd(ctx, false))
		}
		return err
	}})
	if err != nil && m.on() && p.stillRuns(ctx, e.pod) {
		return fmt.Errorf("VM %s is not suspended, and its guest goes on: %w", m.name, err)
	} else if err != nil && m.on() {
		return fmt.Errorf("VM %s is not suspended, and its pod may have ended: see %s: %w", m.name, p.hint("list", m.name), err)
	} else if err != nil && o.last.State == vmorder.Confirmed {
		return fmt.Errorf("the memory of VM %s is saved, and its pod is ending: %w", m.name, err)
	} else if err != nil {
		return fmt.Errorf("VM %s stops, but its memory may not be saved: %w", m.name, err)
	} else if err := e.await(ctx); err != nil {
		return err
	}
	return p.checkOff(ctx)
}

func (p power) stillRuns(ctx context.Context, before *corev1.Pod) bool {
	ctx, cancel := cleanUpContext(ctx)
	defer cancel()
	now, _ := p.currentPod(ctx, p.vm) // in doubt, it does not
	return now != nil && now.UID == before.UID && now.DeletionTimestamp == nil && now.Status.Phase == corev1.PodRunning
}
