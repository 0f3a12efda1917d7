package pods

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/perpod"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The kubelet's limits for a termination message that comes from the container's log
// (pkg/kubelet/container/runtime.go).
const (
	messageLogBytes = 2048 // MaxContainerTerminationMessageLogLength
	messageLogLines = 80   // MaxContainerTerminationMessageLogLines
)

// readOutputs adds the termination messages that come from the output of containers to a pass.
func (ob *observer) readOutputs(ctx context.Context, p *pass.Pass) error {
	var errs []error
	for _, k := range p.Containers {
		if err := ob.readOutput(ctx, p, k); err != nil {
			errs = append(errs, fmt.Errorf("read the termination message of container %q: %w", k.Spec.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (ob *observer) readOutput(ctx context.Context, p *pass.Pass, k *podview.Container) (err error) {
	exit, known := k.LastExit()
	log, stderr := k.Outputs(exit)
	if !known || !log && !stderr {
		return nil
	}
	var fromLog, fromQemu string
	if stderr {
		fromQemu, err = ob.agents.Errors(ctx, k.Alloc.NodeID, k.Name())
	}
	if log && err == nil {
		fromLog, err = ob.logTail(ctx, p.Pod, k.Spec.Name, k.Alloc.NodeID, k.Run.Running())
	}
	if err == nil {
		output := podview.Output{Started: exit.Started, Text: lastLines([]byte(fromLog + fromQemu))}
		p.SetOutputs(perpod.With(p.Seen.Outputs, k.Task, output))
		ob.marks.Update(p.Pod.UID, func(m *pass.Marks) { m.Outputs = p.Seen.Outputs })
	}
	return err
}

// logTail returns the last lines of a container's log. If previous is true, it reads the log from before the last
// restart.
func (ob *observer) logTail(
	ctx context.Context, pod *corev1.Pod, container, client string, previous bool,
) (string, error) {
	log, err := ob.agents.Log(ctx, client, agentapi.LogRequest{
		Previous: previous,
		Name:     runtimespec.LogName(pod.Namespace, pod.Name, string(pod.UID), container),
		Options:  corev1.PodLogOptions{TailLines: new(int64(messageLogLines))},
	})
	if err != nil {
		return "", err
	}
	defer log.Close()
	all, err := io.ReadAll(log)
	return string([]rune(string(all))), err // a status can hold only UTF-8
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
