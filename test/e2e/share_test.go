package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// dryRunWithClaims sends a pod through the webhook. Its volumes take turns in naming some claims.
func dryRunWithClaims(t *testing.T, ns string, volumes, claims int) error {
	p := pod("p", "true")
	p.Spec.NodeSelector = nil
	for i := range volumes {
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: fmt.Sprint("v", i), VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: fmt.Sprint("c", i%claims)},
		}})
	}
	p, err := kube.CoreV1().Pods(ns).Create(t.Context(), p, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	if err == nil && p.Spec.NodeSelector == nil {
		return errors.New("the API server has not called the webhook")
	}
	return err
}

func labelledNamespace(t *testing.T) string {
	ns := namespace(t, kube)
	_, err := kube.CoreV1().Namespaces().Patch(t.Context(), ns, types.MergePatchType,
		[]byte(`{"metadata": {"labels": {"nomad-kubelet.io/run": "always"}}}`), metav1.PatchOptions{})
	must(t, err)
	eventually(t, 10*time.Second, "the API server knows the label", func() error { return dryRunWithClaims(t, ns, 0, 0) })
	return ns
}

// With a request for each volume, the webhook would time out.
//
//test:lane e2e-quiet
func TestWebhookRefusesManyVolumes(t *testing.T) {
	t.Parallel()
	if err := dryRunWithClaims(t, labelledNamespace(t), 6000, 2); !strings.Contains(fmt.Sprint(err), "1,024 volumes") {
		t.Errorf("got %.500v", err)
	}
}

// The clones of one namespace wait for a pod that is slow to end.
//
//test:lane e2e-storage
func TestStorageWaitingClones(t *testing.T) {
	s := newStorage(t)
	flood, shop := s.volumeAdmin(t, namespace(t, kube)), s.volumeAdmin(t, namespace(t, kube))
	defer s.describeIfFailed(t, flood.ns)
	files := shop.sample(newClaim("data", "32Mi"))
	flood.place(newClaim("data", "32Mi"), "client-1")
	writer := flood.run(t, flood.ns, pod("writer", "trap '' TERM; sleep 3600", mountClaim("data"), func(p *corev1.Pod) {
		p.Spec.TerminationGracePeriodSeconds = new(int64(500))
	}))
	must(t, kube.CoreV1().Pods(flood.ns).Delete(t.Context(), writer.Name, metav1.DeleteOptions{}))
	clone := func(ns, name string) {
		claim := newClaim(name, "32Mi")
		claim.Annotations = map[string]string{"volume.kubernetes.io/selected-node": writer.Spec.NodeName}
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{Kind: "PersistentVolumeClaim", Name: "data"}
		createClaim(t, ns, claim)
	}
	awaitSource := func(limit time.Duration, status string) {
		t.Helper()
		eventually(t, limit, fmt.Sprintf("the source has the status %q", status), func() error {
			if c := flood.listed("data"); c.Status != status {
				return fmt.Errorf("%+v", c)
			}
			return nil
		})
	}
	const clones = 20 // each waits for 30 seconds
	for i := range clones {
		clone(flood.ns, fmt.Sprint("clone-", i))
	}
	awaitSource(time.Minute, "being cloned")

	begin := time.Now()
	clone(shop.ns, "clone")
	eventually(t, 20*time.Second, "the clone of another namespace is bound", func() error {
		c, err := kube.CoreV1().PersistentVolumeClaims(shop.ns).Get(t.Context(), "clone", metav1.GetOptions{})
		if err == nil && c.Status.Phase != corev1.ClaimBound {
			return errors.New("it is pending")
		}
		return err
	})
	t.Logf("the clone of another namespace took %s", time.Since(begin))
	shop.has("clone", shop.listed("clone").Client, files)

	awaitSource(time.Minute, "being cloned")
	begin = time.Now()
	must(t, kube.CoreV1().PersistentVolumeClaims(flood.ns).
		DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{FieldSelector: "metadata.name!=data"}))
	awaitSource(20*time.Second, "")
	t.Logf("the clones of the deleted claims ended within %s", time.Since(begin))
}
