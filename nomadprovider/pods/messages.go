package pods

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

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

// qemuFailed is the exit code of qemu after an error.
const qemuFailed = 1

// output is a termination message from the output of the run that began at `started`.
type output struct {
	started time.Time
	text    string
}

// outputsFor reports whether the termination message of an exit comes from the container's log, and from qemu's
// standard error. That explains why a VM cannot run, for example with an unknown machine type.
func (p *pass) outputsFor(k *container, exit *translate.Exit) (log, stderr bool) {
	if exit.Message != "" || exit.Code == 0 || !k.found {
		return false, false
	}
	log = k.spec.TerminationMessagePolicy == corev1.TerminationMessageFallbackToLogsOnError
	return log, p.driver == translate.DriverQemu && (log || exit.Code == qemuFailed)
}

// addOutput sets the termination message of an exit that needs the container's output. It returns false if
// [Controller.readOutputs] has yet to read it.
func (c *Controller) addOutput(p *pass, k *container, exit *translate.Exit) (complete bool) {
	if log, stderr := p.outputsFor(k, exit); !log && !stderr {
		return true
	}
	c.withState(p.pod.UID, func(s *podState) {
		if o := s.outputs[k.task]; o.started.Equal(exit.Started) {
			exit.Message, complete = o.text, true
		}
	})
	return complete
}

// readOutputs reads the termination messages that come from the output of containers.
func (c *Controller) readOutputs(ctx context.Context, p *pass) (time.Duration, error) {
	var errs []error
	for i := range p.containers {
		k := &p.containers[i]
		if err := c.readOutput(ctx, p, k); err != nil {
			errs = append(errs, fmt.Errorf("read the termination message of container %q: %w", k.spec.Name, err))
		}
	}
	return 0, errors.Join(errs...)
}

func (c *Controller) readOutput(ctx context.Context, p *pass, k *container) (err error) {
	last := k.run.Last()
	if last == nil {
		return nil
	}
	exit, known := p.exitOf(k, *last)
	if !known || c.addOutput(p, k, &exit) {
		return nil
	}
	var fromLog, fromQemu string
	log, stderr := p.outputsFor(k, &exit)
	if stderr {
		fromQemu, err = c.Agents.Errors(ctx, k.alloc.NodeID, agentapi.ContainerName(k.alloc.ID, k.task))
	}
	if log && err == nil {
		fromLog, err = c.logTail(ctx, p.pod, k.spec.Name, k.alloc.NodeID, k.run.Running())
	}
	if err == nil {
		c.withState(p.pod.UID, func(s *podState) {
			s.outputs[k.task] = output{exit.Started, lastLines([]byte(fromLog + fromQemu))}
		})
	}
	return err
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
