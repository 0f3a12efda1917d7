package e2e

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// A claim that takes over a retained volume lacks the annotations of provisioning, or has those of a backup.
func TestReboundClaim(t *testing.T) {
	t.Parallel()
	ns, ctx := namespace(t, kube), t.Context()
	do := func(args ...string) string { return kubectl(t, append([]string{"-n", ns}, args...)...) }
	first := newClaim("first", "1Mi")
	first.Annotations = map[string]string{"volume.kubernetes.io/selected-node": devcluster.VirtualNode}
	createClaim(t, ns, first)
	do("wait", "pvc/first", "--for=jsonpath={.status.phase}=Bound", "--timeout=60s")
	volume := do("get", "pvc/first", "-o=jsonpath={.spec.volumeName}")
	do("patch", "pv", volume, "-p", `{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}`)
	do("annotate", "pv", volume, "--overwrite", "pv.kubernetes.io/provisioned-by=backup.example.com")
	do("delete", "pvc/first")
	for i, provisioner := range []string{"", "backup.example.com"} {
		claim, size := newClaim("next", "1Mi"), fmt.Sprint(i+2, "Mi")
		if claim.Spec.VolumeName = volume; provisioner != "" {
			claim.Annotations = map[string]string{"volume.kubernetes.io/storage-provisioner": provisioner}
			do("delete", "pvc/next")
		}
		do("patch", "pv", volume, "-p", `{"spec": {"claimRef": null}}`)
		do("wait", "pv/"+volume, "--for=jsonpath={.status.phase}=Available", "--timeout=60s")
		createClaim(t, ns, claim)
		do("wait", "pvc/next", "--for=jsonpath={.status.phase}=Bound", "--timeout=60s")
		do("patch", "pvc/next", "-p", `{"spec": {"resources": {"requests": {"storage": "`+size+`"}}}}`)
		do("wait", "pvc/next", "--for=jsonpath={.status.capacity.storage}="+size, "--timeout=60s")
	}

	// The admission policy allows the note of a move, and nothing else.
	config := rest.CopyConfig(restCfg)
	config.Impersonate.UserName = "system:serviceaccount:kube-system:nomad-kubelet"
	own := kubernetes.NewForConfigOrDie(config).CoreV1().PersistentVolumeClaims(ns)
	for what, change := range map[string]func(*corev1.PersistentVolumeClaim){
		"note":       func(c *corev1.PersistentVolumeClaim) { c.Annotations["nomad-kubelet.io/copied"] = "now" },
		"annotation": func(c *corev1.PersistentVolumeClaim) { c.Annotations["a"] = "b" },
		"removal":    func(c *corev1.PersistentVolumeClaim) { c.Annotations = nil },
		"finalizer":  func(c *corev1.PersistentVolumeClaim) { c.Finalizers = nil },
		"status":     func(c *corev1.PersistentVolumeClaim) { c.Status.Capacity["storage"] = resource.MustParse("1Gi") },
	} {
		claim, err := own.Get(ctx, "next", metav1.GetOptions{})
		must(t, err)
		change(claim)
		claim.ResourceVersion = ""
		if dry := (metav1.UpdateOptions{DryRun: []string{metav1.DryRunAll}}); what == "status" {
			_, err = own.UpdateStatus(ctx, claim, dry)
		} else {
			_, err = own.Update(ctx, claim, dry)
		}
		if what == "note" && err != nil || what != "note" && !strings.Contains(fmt.Sprint(err), "may change only") {
			t.Errorf("%s: got the error %v", what, err)
		}
	}

	do("patch", "pv", volume, "-p", `{"spec": {"persistentVolumeReclaimPolicy": "Delete"}}`)
	do("delete", "pvc/next")
	do("wait", "pv/"+volume, "--for=delete", "--timeout=60s")
}
