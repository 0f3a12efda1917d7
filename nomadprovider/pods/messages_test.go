package pods

import (
	"cmp"
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The message is read once for each end. It is kept when the container and when this process start again.
func TestTerminationMessage(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	at := epoch.Add(second)
	r.setRun(epoch, at, "out of cheese\n", time.Time{})
	r.mustSync(pod, entry("pending", tasks{"web": crashed(1, 1, epoch, at)}))
	if got := r.read(pod).Status.ContainerStatuses[0].State.Terminated; got == nil || got.Message != "out of cheese\n" {
		t.Fatalf("state %+v", got)
	}
	r.setRun(epoch, at, "", at.Add(second))
	restarted := running(1, at.Add(second))
	restarted.Events = crashed(1, 1, epoch, at).Events
	for range 2 {
		r.mustSync(pod, entry("running", tasks{"web": restarted}))
		if got := r.read(pod).Status.ContainerStatuses[0].LastTerminationState.Terminated; got == nil ||
			got.Message != "out of cheese\n" {
			t.Errorf("last state %+v", got)
		}
		r.restart()
	}
}

// The status of an end waits until the agent has reported the message.
func TestTerminationMessageLater(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RestartPolicy = corev1.RestartPolicyNever })
	run := agentapi.Run{}
	run.Start("1", 0, epoch)
	r.runs["web-a1"] = run
	at := epoch.Add(second)
	end := entry("complete", tasks{"web": ended(1, epoch, at)})
	r.clock.Step(2 * second)
	r.mustSync(pod, end)
	r.clock.Step(pass.ExitTimeout)
	r.mustSync(pod, end)
	if got := r.read(pod).Status.Phase; got == corev1.PodFailed {
		t.Error("the end was reported without its message")
	}
	r.setRun(epoch, at, "why", time.Time{})
	r.mustSync(pod, end)
	if got := r.read(pod).Status.ContainerStatuses[0].State.Terminated; got == nil || got.Message != "why" {
		t.Errorf("state %+v", got)
	}
}

func TestTerminationMessageFromLogs(t *testing.T) {
	long := strings.Repeat("0123456789\n", 400)
	for name, tc := range map[string]struct {
		policy    corev1.TerminationMessagePolicy
		code      int
		file, log string
		want      string
	}{
		"file": {policy: corev1.TerminationMessageFallbackToLogsOnError, code: 1, file: "f", log: "o",
			want: "f"},
		"no file":           {policy: corev1.TerminationMessageReadFile, code: 1, log: "o"},
		"log":               {policy: corev1.TerminationMessageFallbackToLogsOnError, code: 1, log: "o", want: "o"},
		"not after success": {policy: corev1.TerminationMessageFallbackToLogsOnError, code: 0, log: "o"},
		"80 lines, 2048 B": {policy: corev1.TerminationMessageFallbackToLogsOnError, code: 1, log: long,
			want: long[len(long)-80*11:]},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			pod := r.pod(func(p *corev1.Pod) {
				p.Spec.RestartPolicy = corev1.RestartPolicyNever
				p.Spec.Containers[0].TerminationMessagePolicy = tc.policy
			})
			r.setRun(epoch, epoch.Add(time.Minute), tc.file, time.Time{})
			r.logs[runtimespec.LogName(pod.Namespace, pod.Name, string(pod.UID), "web")] = tc.log
			r.mustSync(pod, entry("complete", tasks{"web": ended(tc.code, epoch, epoch.Add(time.Minute))}))
			if got := r.read(pod).Status.ContainerStatuses[0].State.Terminated.Message; got != tc.want {
				t.Errorf("message of %d bytes %q, want %d", len(got), pass.Truncate(got, 30), len(tc.want))
			}
		})
	}
}

// The status of a running container waits for the image ID, but not for long.
func TestImages(t *testing.T) {
	r := newFixture(t)
	pod := r.pod(nil)
	run := agentapi.Run{}
	run.Start("1", 0, epoch)
	r.runs["web-a1"] = run
	e := entry("running", tasks{"web": running(0, epoch)})
	if delay := r.mustSync(pod, e); delay != pass.ImageTimeout || len(r.read(pod).Status.ContainerStatuses) != 0 {
		t.Errorf("requeue after %s, reported %+v", delay, r.read(pod).Status.ContainerStatuses)
	}
	r.clock.Step(pass.ImageTimeout)
	for _, id := range []string{"", "sha256:1", "sha256:2"} {
		run.Image = id
		r.runs["web-a1"] = run
		r.mustSync(pod, e)
		if got := r.read(pod).Status.ContainerStatuses[0].ImageID; got != cmp.Or(id, pod.Spec.Containers[0].Image) {
			t.Errorf("image %q, want %q", got, id)
		}
	}
}

// The exit code of a VM's command is in the VM's report. That of qemu differs in the lowest bit. The code is kept when
// the VM and this process start again.
func TestVMCommandEnds(t *testing.T) {
	for name, tc := range map[string]struct {
		qemu    int
		report  string
		command bool
		code    int32
		message string
	}{
		"even":              {7, "6\nlast words", true, 6, "last words"},
		"odd":               {3, "3\n", true, 3, ""},
		"success":           {0, "0\nall done", true, 0, "all done"},
		"killed":            {137, "6\nlast words", true, 6, "last words"},
		"no report":         {1, "", true, 1, ""},
		"without a command": {7, "", false, 7, ""},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			node := r.pods.nodes["n"].(testNode)
			node.profile.Runtimes = map[string]translate.Runtime{"vm": {Driver: translate.DriverQemu}}
			r.pods.nodes["n"] = node
			pod := r.pod(func(p *corev1.Pod) {
				p.Spec.RuntimeClassName = new("vm")
				p.Spec.Containers[0].Command = nil
				if tc.command {
					p.Spec.Containers[0].Command = []string{"serve"}
				}
			})
			at := epoch.Add(second)
			r.setRun(epoch, at, tc.report, time.Time{})
			r.mustSync(pod, entry("pending", tasks{"web": crashed(tc.qemu, 1, epoch, at)}))
			if got := r.read(pod).Status.ContainerStatuses[0].State.Terminated; got == nil || got.ExitCode != tc.code ||
				got.Message != tc.message {
				t.Fatalf("state %+v", got)
			}
			r.setRun(epoch, at, "", at.Add(second))
			r.restart()
			r.pods.nodes["n"] = node
			restarted := running(1, at.Add(second))
			restarted.Events = crashed(tc.qemu, 1, epoch, at).Events
			r.mustSync(pod, entry("running", tasks{"web": restarted}))
			if got := r.read(pod).Status.ContainerStatuses[0].LastTerminationState.Terminated; got == nil ||
				got.ExitCode != tc.code || got.Message != tc.message {
				t.Errorf("last state %+v", got)
			}
		})
	}
}

// If qemu cannot run the VM, its standard error is the termination message.
func TestQemuFails(t *testing.T) {
	const stderr, console = "qemu-system-x86_64: unsupported machine type\n", "login: \n"
	for name, tc := range map[string]struct {
		qemu    int
		report  string
		policy  corev1.TerminationMessagePolicy
		message string
	}{
		"fails":                  {qemu: 1, message: stderr},
		"fails before a command": {qemu: 1, report: "-", message: stderr},
		"ends with its command":  {qemu: 1, report: "1\nlast words", message: "last words"},
		"succeeds":               {},
		"is killed":              {qemu: 137},
		"fails, log wanted": {qemu: 1, policy: corev1.TerminationMessageFallbackToLogsOnError,
			message: console + stderr},
	} {
		t.Run(name, func(t *testing.T) {
			r := newFixture(t)
			node := r.pods.nodes["n"].(testNode)
			node.profile.Runtimes = map[string]translate.Runtime{"vm": {Driver: translate.DriverQemu}}
			r.pods.nodes["n"] = node
			pod := r.pod(func(p *corev1.Pod) {
				p.Spec.RuntimeClassName = new("vm")
				p.Spec.Containers[0].TerminationMessagePolicy = tc.policy
				if p.Spec.Containers[0].Command = nil; tc.report != "" {
					p.Spec.Containers[0].Command = []string{"serve"}
				}
			})
			r.errors = stderr
			r.setRun(epoch, epoch.Add(second), tc.report, time.Time{})
			r.logs[runtimespec.LogName(pod.Namespace, pod.Name, string(pod.UID), "web")] = console
			r.mustSync(pod, entry("pending", tasks{"web": crashed(tc.qemu, 1, epoch, epoch.Add(second))}))
			if got := r.read(pod).Status.ContainerStatuses[0].State.Terminated; got == nil || got.Message != tc.message {
				t.Errorf("state %+v", got)
			}
		})
	}
}

// If the message cannot be read for a minute, the end is reported without it.
func TestVMEndUnread(t *testing.T) {
	r := newFixture(t)
	node := r.pods.nodes["n"].(testNode)
	node.profile.Runtimes = map[string]translate.Runtime{"vm": {Driver: translate.DriverQemu}}
	r.pods.nodes["n"] = node
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("vm") })
	r.errorsError = errors.New("unreachable")
	end := entry("pending", tasks{"web": crashed(1, 1, epoch, epoch.Add(second))})
	r.setRun(epoch, epoch.Add(second), "", time.Time{})
	r.clock.Step(2 * second)
	if _, err := r.runner.sync(t.Context(), r.newPass(r.read(pod), end, true)); err == nil ||
		!strings.Contains(err.Error(), `termination message of container "web"`) {
		t.Errorf("%v", err)
	}
	if got := r.read(pod).Status.ContainerStatuses; len(got) != 0 {
		t.Errorf("reported %+v", got)
	}
	r.wantEvent("Warning FailedSync read the termination message")
	r.clock.Step(pass.AgentTimeout)
	_, _ = r.runner.sync(t.Context(), r.newPass(r.read(pod), end, true)) // the error stays
	if got := r.read(pod).Status.ContainerStatuses[0].State.Terminated; got == nil || got.ExitCode != 1 {
		t.Errorf("state %+v", got)
	}
}
