package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const storageClass = "nomad-host-volume"

// newClaim returns a claim with the StorageClass nomad-host-volume.
func newClaim(name, size string) *corev1.PersistentVolumeClaim {
	class := storageClass
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			StorageClassName: &class,
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(size)},
			},
		},
	}
}

func createClaim(t *testing.T, ns string, c *corev1.PersistentVolumeClaim) {
	t.Helper()
	if _, err := kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), c, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// mountClaim mounts a claim at /data.
func mountClaim(claim string, change ...func(*corev1.VolumeMount)) option {
	return func(p *corev1.Pod) {
		m := corev1.VolumeMount{Name: "data", MountPath: "/data"}
		for _, f := range change {
			f(&m)
		}
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
		}})
		p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts, m)
	}
}

// volumeOf returns the name of a claim's PersistentVolume, and its directory on the Nomad client.
func volumeOf(t *testing.T, ns, claim string) (name, dir string) {
	t.Helper()
	c, err := kube.CoreV1().PersistentVolumeClaims(ns).Get(t.Context(), claim, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	// Glob fails only if the pattern is malformed.
	dirs, _ := filepath.Glob(filepath.Join(cluster.Dir(), "*", "nomad-kubelet-volumes", c.Spec.VolumeName))
	if c.Spec.VolumeName == "" || len(dirs) != 1 {
		t.Fatalf("claim %s has PersistentVolume %q with the directories %q, want one", claim, c.Spec.VolumeName, dirs)
	}
	return c.Spec.VolumeName, dirs[0]
}

// awaitFailedMount waits for an event FailedMount of the pod whose message contains a text.
func awaitFailedMount(t *testing.T, p *corev1.Pod, limit time.Duration, text string) {
	t.Helper()
	eventually(t, limit, fmt.Sprintf("pod %s has an event FailedMount %q", p.Name, text), func() error {
		_, err := findEvent(t, kube, p, "FailedMount", text)
		return err
	})
}

// The recreated pods of a StatefulSet have the data of their claims. A volume is deleted with its claim.
func TestStatefulSetClaims(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `ls /data; echo "$HOSTNAME $(cat /data/ran 2>/dev/null)"; echo x >>/data/ran; ` +
		`[ -e /sub/there ] && echo sub; touch /sub/there; sleep 3600`
	tmpl := template("db", script, mountClaim(""), func(p *corev1.Pod) {
		p.Spec.Volumes = nil // the StatefulSet adds the volume
		user := int64(1000)
		p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: &user, FSGroup: &user}
		p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts,
			corev1.VolumeMount{Name: "data", MountPath: "/sub", SubPath: "a/b"})
	})
	replicas := int32(2)
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}, Spec: appsv1.StatefulSetSpec{
		Replicas: &replicas, Selector: selector("db"), Template: tmpl,
		PodManagementPolicy:  appsv1.ParallelPodManagement,
		VolumeClaimTemplates: []corev1.PersistentVolumeClaim{*newClaim("data", "1Gi")},
	}}
	begin := time.Now()
	if _, err := kube.AppsV1().StatefulSets(ns).Create(t.Context(), set, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	kubectl(t, "-n", ns, "rollout", "status", "statefulset/db", "--timeout=90s")
	t.Logf("two pods with new volumes were ready after %.1f s", time.Since(begin).Seconds())
	awaitLog := func(name, want string) {
		t.Helper()
		eventually(t, 20*time.Second, fmt.Sprintf("the log of %s has %q", name, want), func() error {
			if out := kubectl(t, "-n", ns, "logs", name); !strings.Contains(out, want) {
				return fmt.Errorf("got %q", out)
			}
			return nil
		})
	}
	awaitLog("db-0", "db-0 \n")
	awaitLog("db-1", "db-1 \n")
	volume, dir := volumeOf(t, ns, "data-db-0")
	if info, err := os.Stat(dir); err != nil {
		t.Error(err)
	} else if info.Mode()&os.ModeSetgid == 0 {
		t.Errorf("the directory of the volume has mode %s, want the setgid bit", info.Mode())
	}

	begin = time.Now()
	// kubectl 1.34 waits forever for a pod that is recreated just before its watch begins.
	old, err := kube.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{})
	must(t, err)
	kubectl(t, "-n", ns, "delete", "pod", "db-0", "db-1", "--wait=false")
	for _, p := range old.Items {
		awaitGone(t, kube, &p, time.Minute)
	}
	kubectl(t, "-n", ns, "rollout", "status", "statefulset/db", "--timeout=90s")
	t.Logf("the recreated pods were ready after %.1f s", time.Since(begin).Seconds())
	awaitLog("db-0", "ran\ndb-0 x\nsub\n")
	awaitLog("db-1", "ran\ndb-1 x\nsub\n")

	kubectl(t, "-n", ns, "delete", "statefulset", "db", "--wait=true", "--timeout=60s", "--cascade=foreground")
	kubectl(t, "-n", ns, "delete", "pvc", "data-db-0", "--wait=true", "--timeout=60s")
	eventually(t, 30*time.Second, "the PersistentVolume is deleted", func() error {
		_, err := kube.CoreV1().PersistentVolumes().Get(t.Context(), volume, metav1.GetOptions{})
		if !apierrors.IsNotFound(err) {
			return fmt.Errorf("got error %v, want not found", err)
		}
		return nil
	})
	if _, err := os.Stat(dir); !os.IsNotExist(err) {
		t.Errorf("the directory of the volume still exists (error: %v)", err)
	}
	volumeOf(t, ns, "data-db-1") // the volume of the other claim still exists
}

// A pod on the virtual node waits until its claim is bound, and meanwhile has the kubelet's event and status. Here an
// administrator creates the PersistentVolume, for a host volume in the configuration of the Nomad client.
func TestClaimBoundLater(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	none := ""
	c := newClaim("data", "1Gi")
	c.Spec.StorageClassName = &none
	createClaim(t, ns, c)
	readOnly := func(m *corev1.VolumeMount) { m.ReadOnly = true }
	p := create(t, kube, ns, pod("p", "cat /data/file; touch /data/x || echo read-only; sleep 3600",
		mountClaim("data", readOnly),
		func(p *corev1.Pod) { p.Spec.NodeName = cluster.Config().VirtualNodes[0].Name }))
	awaitFailedMount(t, p, 30*time.Second, "PVC is not bound")
	p = await(t, kube, p, 10*time.Second, "waiting", func(p *corev1.Pod) bool {
		s := status(p, "c").State.Waiting
		return s != nil && s.Reason == "ContainerCreating" && strings.Contains(s.Message, "PVC is not bound")
	})
	if job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil); err == nil {
		t.Errorf("the waiting pod has job %s", *job.ID)
	}

	file := filepath.Join(cluster.Dir(), staticVolume, "file")
	if err := os.WriteFile(file, []byte("from before\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	createVolume(t, ns, "data", translate.CSIDriverHostVolume, staticVolume)
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	eventually(t, 20*time.Second, "the pod has read the file and could not write", func() error {
		out := logs(t, kube, p, &corev1.PodLogOptions{})
		if !strings.Contains(out, "from before\n") || !strings.Contains(out, "read-only") {
			return fmt.Errorf("got log %q", out)
		}
		return nil
	})
	kubectl(t, "-n", ns, "delete", "pod", "p", "--wait=true", "--timeout=60s")
}

// createVolume creates a PersistentVolume for a claim, and deletes it at the end of the test.
func createVolume(t *testing.T, ns, claim, driver, handle string) {
	t.Helper()
	_, err := kube.CoreV1().PersistentVolumes().Create(t.Context(), &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: ns},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
			AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			ClaimRef:    &corev1.ObjectReference{Namespace: ns, Name: claim},
			PersistentVolumeSource: corev1.PersistentVolumeSource{
				CSI: &corev1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: handle},
			},
			PersistentVolumeReclaimPolicy: corev1.PersistentVolumeReclaimRetain,
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = kube.CoreV1().PersistentVolumes().Delete(context.Background(), ns, metav1.DeleteOptions{})
	})
}

// A pod with a volume of an unsupported CSI driver fails, and its message names the StorageClass to use. A claim with
// an unsupported access mode gets an event.
func TestUnsupportedClaims(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	none := ""
	c := newClaim("other", "1Gi")
	c.Spec.StorageClassName = &none
	createClaim(t, ns, c)
	createVolume(t, ns, "other", "ebs.csi.example.com", "vol-1")
	p := create(t, kube, ns, pod("p", idle, mountClaim("other")))
	p = await(t, kube, p, 60*time.Second, "failed", phase(corev1.PodFailed))
	if p.Status.Reason != "UnsupportedByNomad" || !strings.Contains(p.Status.Message, "ebs.csi.example.com") ||
		!strings.Contains(p.Status.Message, storageClass) {
		t.Errorf("got reason %s and message %q", p.Status.Reason, p.Status.Message)
	}

	many := newClaim("many", "1Gi")
	many.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteMany}
	createClaim(t, ns, many)
	create(t, kube, ns, pod("many", idle, mountClaim("many")))
	eventually(t, 30*time.Second, "the claim has an event", func() error {
		out := kubectl(t, "-n", ns, "describe", "pvc", "many")
		if !strings.Contains(out, "access mode ReadWriteMany is not supported") {
			return errors.New(out)
		}
		return nil
	})
}

// The disk of a VM is its claim. A new VM gets the data of the earlier one. No other pod can use the claim while the VM
// runs.
//
//test:lane e2e-heavy
func TestVirtualMachineClaim(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "64Mi"))
	agent := func(p *corev1.Pod) {
		p.Annotations[translate.AnnotationVMReady] = "agent"
		p.Spec.Containers[0].ReadinessProbe = nil
	}
	vm := func(name string) *corev1.Pod { return create(t, kube, ns, vmPod(name, agent, mountClaim("data"))) }
	run := func(p *corev1.Pod, script, want string) {
		t.Helper()
		if out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", script); out != want || code != 0 {
			t.Errorf("%s: got %q (exit code %d, stderr %q), want %q", script, out, code, errOut, want)
		}
	}
	first := await(t, kube, vm("first"), 150*time.Second, "ready", ready)
	run(first, "echo kept >/data/file; sync; df -m /data | awk 'END{print ($2>40 && $2<=64)}'; "+
		"cat /sys/block/vd*/serial | grep -c data", "1\n1\n")
	_, dir := volumeOf(t, ns, "data")
	file := filepath.Join(dir, "disk.img")
	if info, err := os.Stat(file); err != nil {
		t.Error(err)
	} else if info.Size() != 64<<20 {
		t.Errorf("the disk has %d bytes, want 64 MiB", info.Size())
	}
	// If nomad-kubelet fails to protect the disk, qemu's lock still does.
	if _, err := exec.LookPath("qemu-io"); err == nil {
		// If the disk is not locked, this write does no harm: ext4 does not use these bytes.
		out, err := exec.Command("qemu-io", "-f", "raw", "-c", "write 0 512", file).CombinedOutput()
		if err == nil || !strings.Contains(string(out), "lock") {
			t.Errorf("the disk is not locked: got error %v, output %q", err, out)
		}
	}

	second := vm("second")
	other := create(t, kube, ns, pod("other", idle, mountClaim("data")))
	for _, p := range []*corev1.Pod{second, other} {
		awaitFailedMount(t, p, 30*time.Second, "is a VM's disk and in use by pod "+ns+"/first")
	}
	kubectl(t, "-n", ns, "delete", "pod", "other", "first", "--wait=true", "--timeout=90s")
	second = await(t, kube, second, 150*time.Second, "ready", ready)
	run(second, "cat /data/file", "kept\n")
	kubectl(t, "-n", ns, "delete", "pod", "second", "--wait=true", "--timeout=90s")

	// A container can replace the disk by a symbolic link, which qemu must not open.
	evil := create(t, kube, ns, pod("evil", "mv /data/disk.img /data/old && ln -s /etc/passwd /data/disk.img",
		mountClaim("data")))
	await(t, kube, evil, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
	third := vm("third")
	awaitFailedMount(t, third, 60*time.Second, "is not a regular file")
	kubectl(t, "-n", ns, "delete", "pod", "third", "evil", "--wait=true", "--timeout=90s")
}
