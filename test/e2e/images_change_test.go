//test:lane test-docker
package e2e

import (
	"errors"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// A new image restarts only its container, after the preStop hook and the signal, and with each restart policy.
func TestImageChange(t *testing.T) {
	t.Parallel()
	ns, r := namespace(t, kube), newTestRegistry(t)
	putLogin(t, ns, "login", r.host, "right")
	one, two := r.push(t, "before", "one"), r.push(t, "after", "two")
	for _, policy := range []corev1.RestartPolicy{
		corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure, corev1.RestartPolicyNever,
	} {
		dir, mountDiary := diary(t)
		p := fromImage(strings.ToLower(string(policy)), one, "login")
		c := &p.Spec.Containers[0]
		c.Command[2] = `trap 'echo signal >>/diary/log; exit 0' TERM; read v </version; echo $v | tee -a /diary/log; ` +
			untilLetGo + "true"
		c.Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{
			Exec: &corev1.ExecAction{Command: []string{"/sh", "-c", "echo hook >>/diary/log"}},
		}}
		if p.Spec.RestartPolicy = policy; policy == corev1.RestartPolicyAlways {
			p.Spec.Containers = append(p.Spec.Containers, container("other", obedient))
		}
		mountDiary(p)
		unhurried(p)
		was := await(t, kube, create(t, kube, ns, p), time.Minute, "ready", ready)
		awaitOutput := func(want string) {
			t.Helper()
			eventually(t, 20*time.Second, string(policy)+": the diary has "+want, func() error {
				if got := readDiary(t, dir); got != want {
					return errors.New(got)
				}
				return nil
			})
		}
		awaitOutput("one")

		kubectl(t, "-n", ns, "set", "image", "pod/"+p.Name, "c="+r.host+"/after:none")
		await(t, kube, was, time.Minute, "missing the tag", waits("ImagePull", "not found"))
		kubectl(t, "-n", ns, "set", "image", "pod/"+p.Name, "c="+two)
		p = await(t, kube, was, time.Minute, "ready with the new image", func(p *corev1.Pod) bool {
			return ready(p) && strings.HasPrefix(status(p, "c").ImageID, r.host+"/after@sha256:")
		})
		awaitOutput("one hook signal two")
		awaitEventWith(t, kube, p, "Killing", "definition changed")
		s, previous := status(p, "c"), logs(t, kube, p, &corev1.PodLogOptions{Container: "c", Previous: true})
		if s.Image != two || s.RestartCount != 1 || previous != "one\n" || p.Status.PodIP != was.Status.PodIP ||
			status(p, "other").RestartCount != 0 {
			t.Errorf("%s: got the previous log %q and %s", policy, previous, toJSON(t, p.Status))
		}
		if policy != corev1.RestartPolicyAlways {
			letGo(t, dir)
			await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
		}
	}
}
