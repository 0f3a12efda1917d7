package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// diligentScript writes a new file five times a second, and acknowledges it in the diary when the storage has it.
const diligentScript = `while usleep 200000; do read id </proc/sys/kernel/random/uuid
		echo $id | dd of=/data/$id conv=fsync 2>/dev/null && sync /data && echo $id >>/diary/$HOSTNAME.acknowledged
	done &
	trap 'sleep 1; exit 0' TERM; sleep 1d & wait`

// statefulSet creates a StatefulSet. If mode is not empty, each pod has a local claim at /data.
func (f fleet) statefulSet(
	t *testing.T, ns, app string, replicas int32, mode corev1.PersistentVolumeAccessMode, opts ...option,
) {
	t.Helper()
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: app}, Spec: appsv1.StatefulSetSpec{
		Replicas: &replicas, PodManagementPolicy: appsv1.ParallelPodManagement,
	}}
	set.Spec.Selector, set.Spec.Template = workloadOf(app, opts...)
	if ct := &set.Spec.Template.Spec.Containers[0]; mode != "" {
		set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*newClaim("data", "16Mi")}
		set.Spec.VolumeClaimTemplates[0].Spec.AccessModes[0] = mode
		ct.VolumeMounts = append(ct.VolumeMounts, corev1.VolumeMount{Name: "data", MountPath: "/data"})
	}
	_, err := f.kube.AppsV1().StatefulSets(ns).Create(t.Context(), set, metav1.CreateOptions{})
	must(t, err)
}

// TestFleetRestores takes etcd and Nomad back in time, one or both, while pods write. Between a snapshot and its
// restore, the pods are replaced, and a client has a fault. E2E_RESTORE_ROUNDS repeats the three kinds.
//
//test:lane e2e-fleet
func TestFleetRestores(t *testing.T) {
	long(t)
	f := newFleet(t, "")
	ns := namespace(t, f.kube)
	defer f.describeIfFailed(t, ns)
	c := &chaos{fleet: f, t: t, ns: ns, counts: map[string]int{}}
	var mountDiary option
	c.diary, mountDiary = diary(t)
	f.startLab(t)
	writer := func(p *corev1.Pod) {
		mountDiary(p)
		p.Spec.Containers[0].Command[2] = watchRivals("$HOSTNAME") + diligentScript
	}
	f.sharedClaim(t, ns, "shared", corev1.ReadWriteOnce)
	f.statefulSet(t, ns, "shared", 1, "", writer, mountClaim("shared"))
	f.statefulSet(t, ns, "once", 1, corev1.ReadWriteOnce, writer)
	f.statefulSet(t, ns, "alone", 2, corev1.ReadWriteOncePod, writer)
	c.awaitWrites()

	r, faults := newRand(t), c.clientFaults()
	for round := range 3 * envNumber(t, "E2E_RESTORE_ROUNDS", 1) {
		etcd, snapshot := testbed.SaveEtcd(t, f.Cluster), f.saveNomad(t)
		fault, index := faults[r.IntN(len(faults))], r.IntN(3)
		t.Logf("%s: %s (%d)", time.Now().Format(time.TimeOnly), fault.name, index+1)
		c.apply(fault, index, func() {})
		f.operate(t, "kubectl delete pods --all -n "+ns)
		c.awaitWrites()
		if round%3 != 1 {
			testbed.RestoreEtcd(t, f.Cluster, etcd)
		}
		if round%3 != 0 {
			f.follow(t, "Nomad's snapshot was restored", "backup.snap", snapshot)
		}
		if round%3 != 1 {
			f.follow(t, "etcd was restored")
		}
		begin := time.Now()
		c.awaitWrites()
		t.Logf("all pods write again after %s", time.Since(begin).Round(time.Second))
	}
	f.operate(t, "kubectl delete statefulsets --all --cascade=foreground -n "+ns)
}

// restoredPods are those of [TestFleetRestores].
var restoredPods = []string{"shared-0", "once-0", "alone-0", "alone-1"}

// awaitWrites waits until all pods are ready, and checks that each has all acknowledged writes and no rival. Like an
// operator, it stops the old jobs that the pods name.
func (c *chaos) awaitWrites() {
	t := c.t
	t.Helper()
	eventually(t, 2*time.Minute, "all pods are ready", func() (err error) {
		pods := c.pods(t, c.ns, "")
		for _, p := range pods {
			for _, s := range p.Status.ContainerStatuses {
				if w := s.State.Waiting; w != nil && strings.Contains(w.Message, "run: nomad job stop") {
					_, command, _ := strings.Cut(w.Message, "run: ")
					c.operate(t, command+" || true") // the job may be gone by now
				}
			}
			if !ready(&p) || terminating(&p) {
				err = errors.Join(err, fmt.Errorf("pod %s on %s: %s", p.Name, clientOf(&p), describe(&p)))
			}
		}
		for _, name := range restoredPods {
			if err == nil {
				err = c.checkWrites(name)
			}
		}
		return err
	})
	if log, _ := os.ReadFile(filepath.Join(c.diary, "log")); len(log) > 0 {
		t.Fatalf("the pods report: %s", log)
	}
}

// checkWrites ends the test if a pod lacks an acknowledged write. It returns an error if it cannot tell.
func (c *chaos) checkWrites(name string) error {
	acknowledged, err := os.ReadFile(filepath.Join(c.diary, name+".acknowledged"))
	if err != nil {
		return err
	}
	out, err := testbed.Kubectl(c.t.Context(), c.Cluster, "", "exec", "-n", c.ns, name, "--",
		"find", "/data", "-type", "f", "-exec", "cat", "{}", "+")
	if err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	writes := strings.Fields(string(acknowledged))
	c.t.Logf("%s has acknowledged %d writes", name, len(writes))
	if lost := slices.DeleteFunc(writes, func(id string) bool { return strings.Contains(out, id) }); len(lost) > 0 {
		c.t.Fatalf("%s has lost the acknowledged writes %v", name, lost)
	}
	return nil
}
