package podprobe

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/util/retry"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
)

// All has the probes. Each has one pod, which passes the Pod Security level "baseline".
var All = []Probe{
	{"init order", "containers start too early or never, in pods with init containers or sidecars", probeInitOrder},
	{"crash loop", "containers restart without back-off or never, or with a wrong count or exit code", probeCrashLoop},
	{"missing program", "a wrong command is not reported, or ends the pod's other containers", probeMissingProgram},
	{"runtime error", "a temporary error at the start of one container ends the whole pod", probeRuntimeError},
	{"failed pull", "the status of a pod does not show that its image cannot be pulled", probeFailedPull},
	{"corrected image", "a pod with a wrong image does not start after kubectl set image", probeCorrectedImage},
	{"stop signal", "containers of deleted pods cannot shut down cleanly", probeStopSignal},
	{"delete while waiting", "pods with a waiting container are deleted slowly", probeDeleteWaiting},
	{"debug container", "kubectl debug does not reach the processes, network or volumes of a pod", probeDebug},
	{"logs of two runs", "kubectl logs and log collectors miss output", probeLogs},
	{"exec streams", "kubectl exec, cp, and probes or hooks with a command may fail", probeExec},
	{"termination message", "the status of a container does not show why it has ended", probeMessage},
	{"long grace period", "pods with a grace period above ten minutes are rejected", probeLongGrace},
	{"hidden directories", "containers and sandboxes can read files of Nomad", probeHiddenDirectories},
}

// idle is a script that runs until SIGTERM, and then exits with 42. It creates the file "ready" when it handles the
// signal.
const idle = "trap 'exit 42' TERM; touch ready; sleep 3600 & wait"

// countRun is a script that sets $n to the number of earlier runs of the container.
const countRun = "touch runs; n=$(grep -c . runs); echo run >>runs; "

// sleeperDelay is longer than the runtime waits for a container's turn. So the runtime starts a sleeper.
const sleeperDelay = 7 * time.Second

// fileExists returns a probe of Kubernetes that succeeds when [sharedDir] has the file.
func fileExists(name string) *corev1.Probe {
	return &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 10, FailureThreshold: 3600,
		ProbeHandler: corev1.ProbeHandler{
			Exec: &corev1.ExecAction{Command: []string{"sh", "-c", "[ -e " + sharedDir + "/" + name + " ]"}},
		},
	}
}

func podOf(policy corev1.RestartPolicy, containers ...corev1.Container) corev1.PodSpec {
	return corev1.PodSpec{RestartPolicy: policy, Containers: containers}
}

func exitedWith(s corev1.ContainerState, code int32) bool {
	return s.Terminated != nil && s.Terminated.ExitCode == code
}

func probeInitOrder(ctx context.Context, p *probePod) error {
	const order = "first sidecar second"
	sidecar := p.container("sidecar", "sleep 2; echo sidecar >>order; "+idle)
	sidecar.RestartPolicy, sidecar.StartupProbe = new(corev1.ContainerRestartPolicyAlways), fileExists("ready")
	spec := podOf(corev1.RestartPolicyNever,
		p.container("main", `set -- $(cat order); echo "started after: $*"; [ "$*" = "`+order+`" ]`))
	spec.InitContainers = []corev1.Container{
		p.container("first", fmt.Sprintf("sleep %.0f; echo first >>order", sleeperDelay.Seconds())),
		sidecar,
		p.container("second", "echo second >>order"),
	}
	return p.start(ctx, spec, "a start of main after "+order, func() bool {
		return p.Status.Phase == corev1.PodSucceeded
	})
}

func probeCrashLoop(ctx context.Context, p *probePod) error {
	// The exit code shows which run has ended, independently of the restart count.
	c := p.container("main", countRun+"exit $((10+n))")
	if err := p.create(ctx, podOf(corev1.RestartPolicyAlways, c)); err != nil {
		return err
	}
	var runs []*corev1.ContainerStateTerminated
	for least := int32(1); len(runs) < 2; least = p.status("main").RestartCount + 1 {
		err := p.await(ctx, fmt.Sprintf("CrashLoopBackOff after restart %d", least), func() bool {
			return p.waiting("main", "CrashLoopBackOff")() && p.status("main").RestartCount >= least
		})
		if err != nil {
			return err
		}
		s := p.status("main")
		if want := 10 + s.RestartCount; !exitedWith(s.LastTerminationState, want) {
			return fmt.Errorf("want the last exit code %d after restart %d", want, s.RestartCount)
		}
		runs = append(runs, s.LastTerminationState.Terminated)
	}
	// The times in a status are whole seconds.
	if delay := runs[1].StartedAt.Sub(runs[0].FinishedAt.Time); delay < 8*time.Second {
		return fmt.Errorf("want a back-off of 10s, got %s", delay)
	}
	return nil
}

// undisturbed checks that the container "sibling" is in its first run.
func (p *probePod) undisturbed(ctx context.Context) error {
	if err := p.await(ctx, "a running sibling", p.running("sibling")); err != nil {
		return err
	}
	if p.status("sibling").RestartCount > 0 {
		return errors.New("want no restart of sibling")
	}
	return nil
}

func probeMissingProgram(ctx context.Context, p *probePod) error {
	missing := p.container("main", "")
	missing.Command = []string{"/missing"}
	spec := podOf(corev1.RestartPolicyAlways, p.container("sibling", idle), missing)
	err := p.start(ctx, spec, "StartError with exit code 128, and two restarts", func() bool {
		s := p.status("main")
		return s.RestartCount >= 2 && exitedWith(s.LastTerminationState, 128) &&
			s.LastTerminationState.Terminated.Reason == "StartError"
	})
	if err != nil {
		return err
	}
	return p.undisturbed(ctx)
}

// probeRuntimeError makes the runtime fail to create the directory of a subPath, because a file is in the way. It then
// deletes the file. The container must then start.
func probeRuntimeError(ctx context.Context, p *probePod) error {
	blocked := p.container("main", idle)
	blocked.VolumeMounts[0].SubPath = "obstacle/dir"
	spec := podOf(corev1.RestartPolicyAlways, p.container("sibling", idle), blocked)
	spec.InitContainers = []corev1.Container{p.container("init", "touch obstacle")}
	err := p.start(ctx, spec, "an error about the subPath of main, and a running sibling", func() bool {
		return p.waiting("main", "CreateContainerConfigError", "CreateContainerError", "RunContainerError")() &&
			p.running("sibling")()
	})
	if err != nil {
		return err
	}
	if out, err := p.exec(ctx, "sibling", "", "rm obstacle"); err != nil {
		return fmt.Errorf("want sibling to keep running, but exec fails: %w: %q", err, out)
	}
	if err := p.await(ctx, "a start of main after the error is fixed", p.running("main")); err != nil {
		return err
	}
	return p.undisturbed(ctx)
}

func probeFailedPull(ctx context.Context, p *probePod) error {
	c := p.container("main", idle)
	c.Image = "127.0.0.1:1/none:0" // on the loopback address, so that no request leaves the client
	return p.start(ctx, podOf(corev1.RestartPolicyAlways, c), "ErrImagePull",
		p.waiting("main", "ErrImagePull", "ImagePullBackOff"))
}

func probeCorrectedImage(ctx context.Context, p *probePod) error {
	if err := probeFailedPull(ctx, p); err != nil {
		return err
	}
	patch := fmt.Appendf(nil, `[{"op": "replace", "path": "/spec/containers/0/image", "value": %q}]`, p.Image)
	if _, err := p.pods().Patch(ctx, p.name, types.JSONPatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("correct the image: %w", err)
	}
	return p.await(ctx, "a start with the corrected image", p.running("main"))
}

// The pods of the probes that test a deletion have the grace period longGrace. They must be gone after promptDeletion.
const (
	longGrace      int64 = 60
	promptDeletion       = 30 * time.Second
)

// deletePromptly deletes the pod, and checks that this takes much less than its grace period.
func (p *probePod) deletePromptly(ctx context.Context) error {
	if err := p.pods().Delete(ctx, p.name, metav1.DeleteOptions{}); err != nil {
		return fmt.Errorf("delete the pod: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, promptDeletion)
	defer cancel()
	return p.await(ctx, "the deletion within "+promptDeletion.String(), func() bool { return p.gone })
}

// startReady starts a pod with one container, whose script ends with [idle].
func (p *probePod) startReady(ctx context.Context, script string, grace int64) error {
	c := p.container("main", script)
	c.ReadinessProbe = fileExists("ready")
	spec := podOf(corev1.RestartPolicyNever, c)
	spec.TerminationGracePeriodSeconds = &grace
	return p.start(ctx, spec, "a ready container", func() bool { return p.status("main").Ready })
}

func probeStopSignal(ctx context.Context, p *probePod) error {
	if err := p.startReady(ctx, idle, longGrace); err != nil {
		return err
	}
	if err := p.deletePromptly(ctx); err != nil {
		return err
	}
	if !exitedWith(p.status("main").State, 42) {
		return errors.New("want exit code 42, from the handler of SIGTERM")
	}
	return nil
}

func probeDeleteWaiting(ctx context.Context, p *probePod) error {
	spec := podOf(corev1.RestartPolicyNever, p.container("main", "true"))
	spec.InitContainers = []corev1.Container{p.container("first", idle), p.container("waits", "true")}
	spec.TerminationGracePeriodSeconds = new(longGrace)
	if err := p.start(ctx, spec, "a running init container", p.running("first")); err != nil {
		return err
	}
	select { // the status does not show when the sleeper starts
	case <-ctx.Done():
	case <-time.After(sleeperDelay):
	}
	return p.deletePromptly(ctx)
}

func probeDebug(ctx context.Context, p *probePod) error {
	if err := p.startReady(ctx, "echo hello >index.html; httpd -p 8081; "+idle, shortGrace); err != nil {
		return err
	}
	// The pattern http[d] matches the script of the target, but not this one.
	c := p.container("debug", `no() { echo "does not see the target's $1"; failed=1; }
grep -q 'http[d]' /proc/1/cmdline || no processes
printf 'GET / HTTP/1.0\r\n\r\n' | nc -w 10 127.0.0.1 8081 | grep -q hello || no network
[ -e index.html ] || no volume
[ -z "$failed" ]`)
	err := retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		pod, err := p.pods().Get(ctx, p.name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		pod.Spec.EphemeralContainers = []corev1.EphemeralContainer{
			{EphemeralContainerCommon: corev1.EphemeralContainerCommon(c), TargetContainerName: "main"},
		}
		_, err = p.pods().UpdateEphemeralContainers(ctx, p.name, pod, metav1.UpdateOptions{})
		return err
	})
	if err != nil {
		return fmt.Errorf("add the debug container: %w", err)
	}
	const want = "exit code 0 of the debug container"
	if err := p.await(ctx, want, func() bool { return p.status("debug").State.Terminated != nil }); err != nil {
		return err
	}
	if !exitedWith(p.status("debug").State, 0) {
		return errors.New("want " + want)
	}
	return nil
}

func probeLogs(ctx context.Context, p *probePod) error {
	c := p.container("main", countRun+`echo "stdout $n"; echo "stderr $n" >&2; [ $n = 0 ] && exit 1; `+idle)
	err := p.start(ctx, podOf(corev1.RestartPolicyAlways, c), "a second run", func() bool {
		return p.running("main")() && p.status("main").RestartCount == 1
	})
	if err != nil {
		return err
	}
	for run, previous := range []bool{true, false} {
		stdout, stderr := fmt.Sprintf("stdout %d\n", run), fmt.Sprintf("stderr %d\n", run)
		var got string
		err := wait.PollUntilContextCancel(ctx, time.Second, true, func(ctx context.Context) (bool, error) {
			out, err := p.pods().GetLogs(p.name, &corev1.PodLogOptions{Previous: previous}).DoRaw(ctx)
			if err == nil {
				got = string(out)
			} else if ctx.Err() == nil {
				got = err.Error() + " " + string(out)
			}
			return got == stdout+stderr || got == stderr+stdout, nil
		})
		if err != nil {
			return fmt.Errorf("want %q from logs --previous=%t, got %q", stdout+stderr, previous, got)
		}
	}
	return nil
}

func probeExec(ctx context.Context, p *probePod) error {
	if err := p.startReady(ctx, idle, shortGrace); err != nil {
		return err
	}
	out, err := p.exec(ctx, "main", "from stdin\n", "cat; echo to stderr >&2; exit 3")
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 3 ||
		!strings.Contains(out, "from stdin") || !strings.Contains(out, "to stderr") {
		return fmt.Errorf(`want "from stdin", "to stderr" and exit code 3, got %q and error %v`, out, err)
	}
	return nil
}

func probeMessage(ctx context.Context, p *probePod) error {
	c := p.container("main", "printf goodbye >/dev/termination-log; exit 5")
	return p.start(ctx, podOf(corev1.RestartPolicyNever, c), `exit code 5 with the message "goodbye"`, func() bool {
		s := p.status("main").State
		return exitedWith(s, 5) && s.Terminated.Message == "goodbye"
	})
}

// probeLongGrace has a service job, in which Nomad compares the grace period with other time limits.
func probeLongGrace(ctx context.Context, p *probePod) error {
	spec := podOf(corev1.RestartPolicyAlways, p.container("main", idle))
	spec.TerminationGracePeriodSeconds = new(int64(3600))
	return p.start(ctx, spec, "a start with a grace period of an hour", p.running("main"))
}

// probeHiddenDirectories prints the mounts at and below Nomad's directories.
func probeHiddenDirectories(ctx context.Context, p *probePod) error {
	dirs := strings.Join([]string{assume.AllocMount, assume.LocalMount, assume.SecretsMount}, "|")
	c := p.container("main", `at=$(cut -d ' ' -f 2 /proc/mounts) && ! echo "$at" | grep -E '^(`+dirs+`)(/|$)'`)
	return p.start(ctx, podOf(corev1.RestartPolicyNever, c), "no mount at or below "+dirs, func() bool {
		return p.Status.Phase == corev1.PodSucceeded
	})
}
