package bench

import (
	"context"
	"fmt"
	"net"
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// BenchmarkVMResume measures the time from the creation of a pod until its guest answers. It alternates between a VM
// that boots from its root volume and one that resumes.
func BenchmarkVMResume(b *testing.B) {
	const goal = 0.4
	tc := cluster
	ns := tc.namespace(b)
	took := map[string][]time.Duration{}
	for round := range *vmRounds + 1 { // the first round creates the claims, and boots both VMs
		for _, onStop := range []string{"shutdown", "suspend"} {
			if round == 0 {
				tc.createRootClaim(b, ns, onStop)
			}
			must(b, tc.waitIdle(b.Context()))
			if d := tc.vmFromClaim(b, ns, onStop); round > 0 {
				took[onStop] = append(took[onStop], d)
			}
		}
	}
	ratio := figures.Median(took["suspend"]).Seconds() / figures.Median(took["shutdown"]).Seconds()
	b.ReportMetric(ratio, "resume/boot")
	report.Goal(b, "resumed VM, created to first answer", fmt.Sprintf("%s (%.2f)", spread(took["suspend"]), ratio),
		"boot: "+spread(took["shutdown"]), fmt.Sprint("at most ", goal), ratio <= goal)
}

func (tc *testCluster) createRootClaim(b *testing.B, ns, name string) {
	_, err := tc.kube.CoreV1().PersistentVolumeClaims(ns).Create(b.Context(), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, StorageClassName: new("nomad-host-volume"),
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("64Mi")},
			},
		},
	}, metav1.CreateOptions{})
	must(b, err)
}

// vmFromClaim runs a VM whose claim has the name of its annotation vm-on-stop, and returns the time until it answers.
func (tc *testCluster) vmFromClaim(b *testing.B, ns, onStop string) time.Duration {
	ctx, cancel := context.WithTimeout(b.Context(), vmTimeout)
	defer cancel()
	p := vmPod(onStop)
	p.Annotations[translate.AnnotationVMRootVolume], p.Annotations[translate.AnnotationVMOnStop] = "root", onStop
	p.Spec.Volumes = []corev1.Volume{{Name: "root", VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: onStop},
	}}}
	pods := tc.kube.CoreV1().Pods(ns)
	start := time.Now()
	p, err := pods.Create(ctx, p, metav1.CreateOptions{})
	must(b, err)
	_, err = tc.pods.await(ctx, []*corev1.Pod{p})
	must(b, err)
	p, err = pods.Get(ctx, p.Name, metav1.GetOptions{})
	must(b, err)
	must(b, waitForAnswer(ctx, net.JoinHostPort(p.Status.PodIP, strconv.Itoa(vmPort)), vmRequestTimeout))
	took := time.Since(start)
	must(b, tc.removePods(b.Context(), ns))
	return took
}
