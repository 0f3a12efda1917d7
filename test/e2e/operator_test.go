package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A pod says that somebody has stopped its job, and keeps its log.
func TestJobStoppedInNomad(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		policy         corev1.RestartPolicy
		script, reason string
	}{
		"service": {corev1.RestartPolicyAlways, "exec sleep 600", "ContainerInterrupted"},
		"batch":   {corev1.RestartPolicyNever, "trap 'exit 3' TERM; sleep 600 & wait", "ContainerInterrupted"},
		"purged":  {corev1.RestartPolicyAlways, "exec sleep 600", "NomadJobLost"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := pod(name, "echo started; "+tc.script, restart(tc.policy))
			p.Spec.TerminationGracePeriodSeconds = new(int64(1))
			p = await(t, kube, create(t, kube, namespace(t, kube), p), time.Minute, "started", ready)
			awaitLog(t, p, "started\n")
			job := jobID(cluster, p)
			out, err := runNomadKubelet(t, "pods", "--kubeconfig", cluster.KubeconfigFile(), job)
			if err != nil || !strings.Contains(out, p.Namespace+"/"+name) || !strings.Contains(out, job) {
				t.Errorf("the command pods has the error %v:\n%s", err, out)
			}
			if name == "purged" { // a debug container has a job of its own, which outlasts the purge
				debug(t, kube, p, "deaf", "", "exec sleep 600", nil)
				await(t, kube, p, time.Minute, "debugged", ephemeralRunning("deaf"))
			}
			_, _, err = nomad.Jobs().Deregister(job, name == "purged", nil)
			must(t, err)
			p = await(t, kube, p, time.Minute, "failed", phase(corev1.PodFailed))
			if p.Status.Reason != tc.reason || conditionOf(p, corev1.DisruptionTarget).Status != corev1.ConditionTrue {
				t.Errorf("want %s and DisruptionTarget: %s", tc.reason, toJSON(t, p.Status))
			}
			awaitEventWith(t, kube, p, tc.reason, job)
			collectAllocation(t, translate.AllocID(&p.Status))
			awaitLog(t, p, "started\n")
		})
	}
}

// The agent's inotify instances grow neither with the followers of logs nor with the VMs of other tests.
func TestFollowersShareInotify(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := pod("followed", "until [ -e /tmp/go ]; do sleep 0.2; done; echo news; sleep 600")
	p = await(t, kube, create(t, kube, ns, p), time.Minute, "ready", ready)
	var followers []*followedLog
	for range 70 { // more than half of the usual limit
		followers = append(followers, follow(t, kube, p, &corev1.PodLogOptions{}))
	}
	pid, err := cluster.AgentPID()
	must(t, err)
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	instances := 0
	for _, file := range files {
		if target, _ := os.Readlink(file); target == "anon_inode:inotify" {
			instances++
		}
	}
	if instances == 0 || instances > 4 {
		t.Errorf("the agent has %d inotify instances, want 1 to 4", instances)
	}
	kubectl(t, "-n", ns, "exec", p.Name, "--", "touch", "/tmp/go")
	for _, f := range followers {
		eventually(t, time.Minute, "the follower has the new line", func() error {
			if got := f.String(); got != "news\n" {
				return fmt.Errorf("got %q", got)
			}
			return nil
		})
	}
}
