package kubelet

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// BenchmarkSharedClaim times the first pod of a node with a bound claim, so each start includes the mount.
func BenchmarkSharedClaim(b *testing.B) {
	c := bench{report: figures.New(*strict), Cluster: testbed.Up(b, devcluster.Options{
		PodNetwork: true,
		Configure: func(c *config.Config) {
			addNodes(c)
			storagelab.Allow(c)
		},
	})}
	lab, err := storagelab.Start(b.Context(), c.Cluster.Cluster, testbed.Bin)
	c.Must(err)
	defer func() { c.Must(lab.Close()) }()
	claims, pods := c.Kube.CoreV1().PersistentVolumeClaims(testbed.Namespace), c.Kube.CoreV1().Pods(testbed.Namespace)
	claim, err := claims.Create(b.Context(), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "data"},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}, StorageClassName: new(storagelab.Class),
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
			},
		},
	}, metav1.CreateOptions{})
	c.Must(err)
	c.Await("the claim is bound", func() bool {
		claim, err = claims.Get(b.Context(), claim.Name, metav1.GetOptions{})
		c.Must(err)
		return claim.Status.Phase == corev1.ClaimBound
	})
	handle := claim.Spec.VolumeName
	start := func(node string) time.Duration {
		time.Sleep(wait.Jitter(time.Second, 1)) // see [bench.start]
		pod := testbed.Pod(node)
		pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim.Name},
		}}}
		container := &pod.Spec.Containers[0]
		container.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/data"}}
		container.Command[2] = "touch /data/$HOSTNAME; " + container.Command[2]
		took := c.Run(pod)
		c.Await(fmt.Sprint("the server has the file of the pod on ", node), func() bool {
			_, err := lab.ReadFile(b.Context(), handle, pod.Name)
			return err == nil
		})
		c.Must(pods.Delete(b.Context(), pod.Name, metav1.DeleteOptions{}))
		c.Await("the pod is gone, and the volume is unmounted", func() bool {
			_, err := pods.Get(b.Context(), pod.Name, metav1.GetOptions{})
			return err != nil && !lab.Mounted("dev-client", handle) && !lab.Mounted(devcluster.OnPremNode, handle)
		})
		return took
	}
	for _, node := range []string{devcluster.OnPremNode, devcluster.VirtualNode, paused, bridged} {
		start(node) // a node's first pod also creates its network
	}
	c.compare("one pod with a shared claim, create to Ready", 1.2, *rounds, start)
	c.Must(c.report.Write("../../../.dev/bench-shared-claim.json"))
}
