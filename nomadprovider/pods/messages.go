package pods

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The kubelet's limits for a termination message that comes from the container's log
// (pkg/kubelet/container/runtime.go).
const (
	messageLogBytes = 2048 // MaxContainerTerminationMessageLogLength
	messageLogLines = 80   // MaxContainerTerminationMessageLogLines
)

// messageTimeout limits the wait for a container's termination message, or for the exit code of a VM's command. The
// controller waits because it cannot add these values after it has reported the container as terminated.
const messageTimeout = time.Minute

// qemuFailed is the exit code of qemu after an error.
const qemuFailed = 1

// readMessages reads the termination messages of the containers that have ended since the last pass. If it returns an
// error, a message is still missing, and the caller should not update the pod's status yet.
func (c *Controller) readMessages(ctx context.Context, p *pass) error {
	if p.alloc == nil || p.driver != translate.DriverDocker && p.driver != translate.DriverQemu {
		return nil
	}
	var errs []error
	for _, ct := range containersOf(p.pod) {
		errs = append(errs, c.readMessage(ctx, p, ct, p.alloc))
	}
	return errors.Join(errs...)
}

// readMessage reads the termination message of one container, if it has ended. alloc is the container's allocation,
// which differs from p.alloc for an ephemeral container.
func (c *Controller) readMessage(ctx context.Context, p *pass, ct *corev1.Container, alloc *api.Allocation) error {
	task := translate.TaskName(ct.Name)
	ts := alloc.TaskStates[task]
	if ts == nil {
		return nil
	}
	end := translate.LastEnd(ts)
	if end == nil {
		return nil
	}
	var known bool
	c.withState(p.pod.UID, func(s *podState) { known = s.messages[task].End == end.Time })
	if known {
		return nil
	}
	m, err := c.terminationMessage(ctx, p, ct, alloc, end)
	if err != nil {
		c.Log.Debug("reading a termination message failed", "pod", p.pod.UID, "container", ct.Name, "error", err)
		if c.Clock.Since(time.Unix(0, end.Time)) < messageTimeout {
			return fmt.Errorf("read the termination message of container %q: %w", ct.Name, err)
		}
		return nil // the next pass tries again
	}
	c.withState(p.pod.UID, func(s *podState) { s.messages[task] = m })
	return nil
}

// terminationMessage returns the termination message for one exit of a container. For a VM, the result also has the
// exit code of the command in the guest, if known.
func (c *Controller) terminationMessage(
	ctx context.Context, p *pass, ct *corev1.Container, alloc *api.Allocation, end *api.TaskEvent,
) (m translate.Message, err error) {
	m.End = end.Time
	task := translate.TaskName(ct.Name)
	run := c.runsOf(alloc)[task]
	if run.Running() && run.Started.UnixNano() <= end.Time {
		return m, errors.New("the agent has not reported the end yet")
	}
	for _, e := range run.Ends {
		if e.Started.UnixNano() <= end.Time {
			m.Text = e.Message // use the message from the latest start before the event
		}
	}
	exit := translate.ExitCode(end)
	vm := p.driver == translate.DriverQemu
	if vm {
		m.Code, m.Text = translate.ParseVMExit(exit, m.Text)
	}
	if m.Text != "" || exit == 0 {
		return m, nil
	}
	fromLog := ct.TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError
	var stderr string
	if vm && (fromLog || m.Code == nil && exit == qemuFailed) {
		// Read qemu's standard error, which explains why the VM cannot run. An example is an unknown machine type.
		if stderr, err = c.Agents.Errors(ctx, alloc.NodeID, agentapi.ContainerName(alloc.ID, task)); err != nil {
			return m, err
		}
	}
	if fromLog {
		if m.Text, err = c.logTail(ctx, p.pod, ct.Name, alloc.NodeID, run.Running()); err != nil {
			return m, err
		}
	}
	m.Text = lastLines([]byte(m.Text + stderr))
	return m, nil
}

// logTail returns the last lines of a container's log. If previous is true, it reads the log from before the last
// restart.
func (c *Controller) logTail(
	ctx context.Context, pod *corev1.Pod, container, client string, previous bool,
) (string, error) {
	log, err := c.Agents.Log(ctx, client, agentapi.LogRequest{
		Previous: previous,
		Name:     runtimespec.LogName(pod.Namespace, pod.Name, string(pod.UID), container),
		Options:  corev1.PodLogOptions{TailLines: new(int64(messageLogLines))},
	})
	if err != nil {
		return "", err
	}
	defer log.Close()
	all, err := io.ReadAll(log)
	return string(all), err
}

// lastLines returns the end of a log: at most messageLogBytes bytes and messageLogLines lines.
func lastLines(log []byte) string {
	if over := len(log) - messageLogBytes; over > 0 {
		log = log[over:]
	}
	lines := bytes.SplitAfter(log, []byte("\n"))
	if n := len(lines); n > 0 && len(lines[n-1]) == 0 {
		lines = lines[:n-1]
	}
	return string(bytes.Join(lines[max(0, len(lines)-messageLogLines):], nil))
}
