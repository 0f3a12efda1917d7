package e2e

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
)

func separateFiles(p *corev1.Pod) {
	metav1.SetMetaDataAnnotation(&p.ObjectMeta, annotations.SeparateFiles, "data")
}

// No other pod writes to the claim of a pod with its own kernel, unless its files are separate. A rolling update says
// what it needs, and ends with that.
//
//test:lane default test-vm-pods
func TestKernelIsTheOnlyWriter(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	createDeployment(t, ns, "db", 1, template("db", obedient, ownKernel, mountClaim("data")))
	rolledOut := func() { kubectl(t, "-n", ns, "rollout", "status", "deployment/db", "--timeout=6m") }
	rolledOut()

	const taken = "is for one writer and in use by pod "
	writer := create(t, kube, ns, pod("writer", obedient, mountClaim("data")))
	own := create(t, kube, ns, pod("own", "touch /data/own", mountClaim("data"), separateFiles))
	reader := create(t, kube, ns, pod("reader", obedient, mountClaim("data", func(m *corev1.VolumeMount) { m.ReadOnly = true })))
	awaitFailedMount(t, writer, kernelStart, taken+ns+"/db-")
	remove(t, kube, writer, nil)
	await(t, kube, own, kernelStart, "succeeded", phase(corev1.PodSucceeded))
	await(t, kube, reader, kernelStart, "ready", ready)
	debug(t, kube, reader, "debug", "", "true", func(c *corev1.EphemeralContainer) {
		c.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
	})
	awaitEventWith(t, kube, reader, "UnsupportedByNomad", taken)

	kubectl(t, "-n", ns, "rollout", "restart", "deployment/db")
	eventually(t, kernelStart, "the new pod names the strategy", func() error {
		if out := kubectl(t, "-n", ns, "get", "events", "--field-selector=reason=FailedMount"); !strings.Contains(out, "Recreate") {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
	kubectl(t, "-n", ns, "patch", "deployment/db", `-p={"spec": {"strategy": {"type": "Recreate", "rollingUpdate": null}}}`)
	rolledOut()
}
