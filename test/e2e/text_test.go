package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A pod runs with a grace period of a week, with no room for our annotations, and with a reference in the path of a
// volume that Nomad mounts. The test is not parallel, because another one needs the same host volume.
func TestPodAtItsLimits(t *testing.T) {
	ns := namespace(t, kube)
	claim := newClaim("data", "1Gi")
	claim.Spec.StorageClassName = new("")
	createVolume(t, ns, "data", translate.CSIDriverHostVolume, staticVolume)
	createClaim(t, ns, claim)
	const path = "/m/${NOMAD_JOB_ID}%{x}{{x}}"
	p := pod("p", "trap 'exit 0' TERM; echo started; sleep 3600 & wait", restart(corev1.RestartPolicyAlways),
		mountClaim("data", func(m *corev1.VolumeMount) { m.MountPath = path }))
	p.Spec.TerminationGracePeriodSeconds = new(int64(7 * 24 * 3600))
	p.Annotations = map[string]string{"a": strings.Repeat("x", validation.TotalAnnotationSizeLimitB-1)}
	p = await(t, kube, create(t, kube, ns, p), time.Minute, "ready", ready)
	awaitLog(t, p, "started\n")
	if got := shellIn(t, p, `grep -o ' /m/[^ ]*' /proc/mounts`); strings.TrimSpace(got) != path {
		t.Errorf("the volume is mounted at %q", got)
	}
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, time.Minute)
}

// kubectl debug --profile=general runs without SYS_PTRACE in each of its forms, also in a labelled namespace.
// TestKubectlDebug has the ephemeral container without a label.
func TestKubectlDebugForms(t *testing.T) {
	t.Parallel()
	const (
		ephemeral  = "--image=" + image + " --target=c --container=d"
		copyAdding = "--image=" + image + " --copy-to=copy --container=d"
		copyOwn    = "--copy-to=copy --container=c"
		// SYS_PTRACE is capability 19.
		script = `echo "ptrace $((0x$(awk '/^CapBnd/ {print $2}' /proc/self/status) >> 19 & 1))"; ` +
			`(` + inGVisor + `) 2>/dev/null && echo gVisor; echo end; ` +
			`until ps | grep -q '[s]leep 76543'; do sleep 1; done; echo target`
	)
	for name, tc := range map[string]struct{ run, flags, want string }{
		"copy":              {"", copyAdding, "ptrace 0\nend\ntarget\n"},
		"always, ephemeral": {"always", ephemeral, "ptrace 0\nend\ntarget\n"},
		"always, copy":      {"always", copyOwn, "ptrace 0\nend\n"},
		"sandbox, copy":     {"sandbox", copyOwn, "ptrace 1\ngVisor\nend\n"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ns, p := namespace(t, kube), pod("p", "exec sleep 76543")
			if tc.run != "" {
				labelNamespace(t, ns, tc.run, p)
			}
			p = create(t, kube, ns, p)
			kubectl(t, append(strings.Fields("debug -n "+ns+" p --profile=general "+tc.flags+" -- sh -c"), script)...)
			if tc.flags != ephemeral {
				remove(t, kube, p, nil)
				var err error
				p, err = kube.CoreV1().Pods(ns).Get(t.Context(), "copy", metav1.GetOptions{})
				must(t, err)
			}
			debugger := tc.flags[len(tc.flags)-1:]
			eventually(t, sandboxStart, "the debug container has run its script", func() error {
				out, err := kube.CoreV1().Pods(ns).GetLogs(p.Name, &corev1.PodLogOptions{Container: debugger}).DoRaw(t.Context())
				if err == nil && string(out) != tc.want {
					return fmt.Errorf("got the log %q, want %q", out, tc.want)
				}
				return err
			})
			if tc.run != "sandbox" { // its class allows the right
				awaitEventWith(t, kube, p, "Approximated", "without SYS_PTRACE")
			}
		})
	}
}

// labelNamespace sets the label run, and waits until it sends the pod to Nomad.
func labelNamespace(t *testing.T, ns, run string, p *corev1.Pod) {
	t.Helper()
	kubectl(t, "label", "namespace", ns, "nomad-kubelet.io/run="+run)
	p.Spec.NodeSelector, p.Spec.Tolerations = nil, nil
	eventually(t, 10*time.Second, "the API server knows the label", func() error {
		got, err := kube.CoreV1().Pods(ns).Create(t.Context(), p, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if err == nil && len(got.Spec.NodeSelector) == 0 {
			return errors.New("the pod has no node selector")
		}
		return err
	})
}
