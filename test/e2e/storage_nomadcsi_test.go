package e2e

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// nomadVolume is a volume of a CSI plugin of Nomad, with the claim "data".
type nomadVolume struct {
	t      *testing.T
	server *storagelab.Lab
	// name is the name of the namespace, of the PersistentVolume, and of the volume in Nomad.
	name string
}

// newNomadVolume creates a volume with access modes. Its claim has only the first one.
func newNomadVolume(t *testing.T, lab *storagelab.Lab, modes ...corev1.PersistentVolumeAccessMode) nomadVolume {
	t.Helper()
	v := nomadVolume{t, lab, namespace(t, kube)}
	capability := &api.CSIVolumeCapability{AttachmentMode: "file-system", AccessMode: "single-node-writer"}
	if slices.Contains(modes, corev1.ReadWriteMany) {
		capability.AccessMode = "multi-node-multi-writer"
	}
	_, _, err := nomad.CSIVolumes().Create(&api.CSIVolume{
		ID: v.name, Name: v.handle(), Namespace: api.DefaultNamespace, PluginID: storagelab.NomadPlugin,
		RequestedCapabilities: []*api.CSIVolumeCapability{capability},
	}, nil)
	must(t, err)
	claim := newClaim("data", "1Gi")
	claim.Spec.AccessModes, claim.Spec.StorageClassName, claim.Spec.VolumeName = modes[:1], new(""), v.name
	_, err = kube.CoreV1().PersistentVolumes().Create(t.Context(), &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: v.name},
		Spec: corev1.PersistentVolumeSpec{
			Capacity: claim.Spec.Resources.Requests, AccessModes: modes,
			PersistentVolumeSource: corev1.PersistentVolumeSource{
				CSI: &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverNomad, VolumeHandle: v.name},
			},
		},
	}, metav1.CreateOptions{})
	must(t, err)
	must(t, v.server.WriteFile(t.Context(), v.handle(), "old/file", []byte("old")))
	// Kubernetes looks at a claim again only after 15 seconds.
	kubectl(t, "wait", "pv", v.name, "--for=jsonpath={.status.phase}=Available", "--timeout=30s")
	createClaim(t, v.name, claim)
	return v
}

// handle returns the name of the volume on the storage server.
func (v nomadVolume) handle() string { return "external-" + v.name }

func (v nomadVolume) create(name string, opts ...option) *corev1.Pod {
	v.t.Helper()
	return create(v.t, kube, v.name, pod(name, obedient, append([]option{mountClaim("data")}, opts...)...))
}

func (v nomadVolume) ready(p *corev1.Pod) *corev1.Pod {
	v.t.Helper()
	return await(v.t, kube, p, time.Minute, "ready", ready)
}

func (v nomadVolume) end(p *corev1.Pod) {
	v.t.Helper()
	remove(v.t, kube, p, nil)
	awaitGone(v.t, kube, p, time.Minute)
}

// expect waits until the output of a script contains a text.
func (v nomadVolume) expect(p *corev1.Pod, script, want string) {
	v.t.Helper()
	eventually(v.t, 20*time.Second, p.Name+": "+script, func() error {
		if out, errOut, _ := execIn(v.t, p, "c", nil, "sh", "-c", script); !strings.Contains(out+errOut, want) {
			return fmt.Errorf("got %q, want %q", out+errOut, want)
		}
		return nil
	})
}

// shows waits until the status of a pod contains a text.
func (v nomadVolume) shows(p *corev1.Pod, text string) {
	v.t.Helper()
	await(v.t, kube, p, time.Minute, "showing "+text,
		func(p *corev1.Pod) bool { return strings.Contains(describe(p), text) })
}

// release deletes the claim, with the reclaim policy Delete.
func (v nomadVolume) release() {
	kubectl(v.t, "-n", v.name, "wait", "pvc/data", "--for=jsonpath={.status.phase}=Bound", "--timeout=30s")
	kubectl(v.t, "patch", "pv", v.name, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	kubectl(v.t, "-n", v.name, "delete", "pvc", "data")
}

func (v nomadVolume) staysBecause(text string) {
	v.t.Helper()
	eventually(v.t, time.Minute, "the volume has the event "+text, func() error {
		events := kubectl(v.t, "get", "events", "--field-selector=reason=VolumeFailedDelete,involvedObject.name="+v.name)
		if !strings.Contains(events, text) {
			return errors.New(events)
		}
		return nil
	})
}

// setPolicy replaces the Nomad policy of nomad-kubelet until the test ends.
func (v nomadVolume) setPolicy(rules string) {
	set := func(rules string) {
		_, err := nomad.ACLPolicies().Upsert(&api.ACLPolicy{Name: "nomad-kubelet", Rules: rules}, nil)
		must(v.t, err)
	}
	set(rules)
	v.t.Cleanup(func() { set(deploynomad.Policy) })
}

//test:lane e2e-storage
func TestStorageNomadCSI(t *testing.T) {
	s := newStorage(t)
	must(t, s.lab(t).StartNomadPlugin(t.Context()))
	t.Run("policy and deletion", s.testNomadPolicy)
	for name, test := range map[string]func(*testing.T){
		"readers": s.testNomadReaders, "one client": s.testNomadOneClient, "one pod": s.testNomadOnePod,
		"bad mounts": s.testNomadBadMounts, "other users": s.testNomadOtherUsers,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
	}
}

func (s storage) testNomadPolicy(t *testing.T) {
	const mount = `"csi-mount-volume",`
	v, retained := newNomadVolume(t, s.lab(t), corev1.ReadWriteOnce), newNomadVolume(t, s.lab(t), corev1.ReadWriteOnce)
	v.setPolicy(strings.Replace(deploynomad.Policy, mount, "", 1))
	p := v.create("denied")
	v.shows(p, "csi-mount-volume")
	awaitEventWith(t, kube, p, "FailedSync", "(403)")
	v.setPolicy(deploynomad.Policy)
	v.end(v.ready(p))

	kubectl(t, "-n", retained.name, "delete", "pvc", "data")
	v.release()
	v.staysBecause("csi-write-volume")
	v.setPolicy(strings.Replace(deploynomad.Policy, mount, mount+`"csi-write-volume",`, 1))
	eventually(t, time.Minute, "the PersistentVolume is deleted", func() error {
		_, err := kube.CoreV1().PersistentVolumes().Get(t.Context(), v.name, metav1.GetOptions{})
		if !apierrors.IsNotFound(err) {
			return errors.New(kubectl(t, "get", "events", "--field-selector=involvedObject.name="+v.name))
		}
		return nil
	})
	_, _, inNomad := nomad.CSIVolumes().Info(v.name, nil)
	data := v.server.CheckVolume(t.Context(), v.handle())
	if !connect.NotFound(inNomad) || !errors.Is(data, fs.ErrNotExist) {
		t.Errorf("Nomad answers %v, and the storage server %v: want that both lack the volume", inNomad, data)
	}
	s.operate(t, `backup=$(kubectl get -o yaml pv `+retained.name+` | sed s/Retain/Delete/)
		kubectl delete pv `+retained.name+`; echo "$backup" | kubectl create -f -`)
	retained.staysBecause("restored copy")
	kubectl(t, "delete", "pv", retained.name)
	must(t, v.server.CheckVolume(t.Context(), retained.handle()))
}

// A released volume stays while another PersistentVolume or a job of Nomad has it.
func (s storage) testNomadOtherUsers(t *testing.T) {
	long(t)
	v := newNomadVolume(t, s.lab(t), corev1.ReadWriteMany)
	twin := v.name + "-twin"
	createVolume(t, twin, "data", translate.CSIDriverNomad, v.name)
	task := api.NewTask("t", translate.DriverDocker)
	task.Config = map[string]any{"image": image, "args": []string{"sh", "-c", obedient}, "network_mode": "none"}
	group := api.NewTaskGroup("g", 1).AddTask(task)
	group.Volumes = map[string]*api.VolumeRequest{
		"v": {Name: "v", Type: "csi", Source: v.name, AttachmentMode: "file-system", AccessMode: "multi-node-multi-writer"},
	}
	_, _, err := nomad.Jobs().Register(api.NewBatchJob(v.name, v.name, "global", 50).AddTaskGroup(group), nil)
	must(t, err)
	defer nomad.Jobs().Deregister(v.name, true, nil)
	v.release()
	v.staysBecause(twin + " has the same volumeHandle")
	kubectl(t, "delete", "pv", twin)
	v.staysBecause("allocations still use it")
	kubectl(t, "delete", "pv", v.name)
}

// A reader neither keeps out a writer, nor gets another mount than the writer on its client.
func (s storage) testNomadReaders(t *testing.T) {
	v := newNomadVolume(t, s.lab(t), corev1.ReadWriteMany)
	readOnly := func(p *corev1.Pod) { p.Spec.Volumes[0].PersistentVolumeClaim.ReadOnly = true }
	first := v.ready(v.create("first", readOnly, onClient("client-2")))
	writer := v.ready(v.create("writer", onClient("client-1"), func(p *corev1.Pod) {
		p.Spec.Containers[0].VolumeMounts[0].SubPath = "old"
	}))
	beside := v.ready(v.create("beside", readOnly, onClient("client-1")))
	v.expect(writer, "echo one >/data/a && cat /data/file", "old")
	v.expect(beside, "cat /data/old/a; touch /data/b", "one\ntouch: /data/b: Read-only file system")
	v.end(beside)
	v.expect(writer, "echo two >/data/b && echo done", "done")
	v.expect(first, "cat /data/old/a /data/old/b", "one\ntwo")
	v.end(writer)
	eventually(t, time.Minute, "the volume is unmounted", func() error {
		if node := storagelab.NomadNode("client-1"); v.server.Mounted(node, v.handle()) {
			return fmt.Errorf("the plugin got %v", v.server.Calls(node, v.handle()))
		}
		return nil
	})
}

// The pods of a ReadWriteOnce claim share one client, if the volume can have several writers.
func (s storage) testNomadOneClient(t *testing.T) {
	v := newNomadVolume(t, s.lab(t), corev1.ReadWriteOnce, corev1.ReadWriteMany)
	a := v.ready(v.create("a", onClient("client-1")))
	b := v.ready(v.create("b", nearClient("client-2")))
	if clientOf(b) != "client-1" {
		t.Errorf("the second pod is on %s", clientOf(b))
	}
	v.expect(a, "echo one >/data/a && echo done", "done")
	v.expect(b, "cat /data/a", "one")
	awaitFailedMount(t, v.create("far", onClient("client-2")), time.Minute, "client-1")
}

// Nomad gives a single-node volume to one allocation. A debug container still gets it, and a second pod waits.
func (s storage) testNomadOnePod(t *testing.T) {
	v := newNomadVolume(t, s.lab(t), corev1.ReadWriteOnce)
	p := v.ready(v.create("first", func(p *corev1.Pod) {
		id := new(int64(2000)) // SeaweedFS ignores supplementary groups
		p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: id, RunAsGroup: id, FSGroup: id}
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "twice", VolumeSource: p.Spec.Volumes[0].VolumeSource})
	}))
	v.expect(p, "stat -c %g:%a /data/old /data/old/file", "2000:2775\n2000:664")
	debug(t, kube, p, "debug", "", "cp /mnt/old/file /mnt/old/copy", func(c *corev1.EphemeralContainer) {
		c.VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/mnt"}}
	})
	v.expect(p, "cmp /data/old/file /data/old/copy && echo same", "same")
	second := v.create("second")
	v.shows(second, "exhausted its available writer claims")
	v.end(p)
	v.ready(second)
}

// A failed mount is retried, and a dead one fails the pod.
func (s storage) testNomadBadMounts(t *testing.T) {
	long(t)
	v := newNomadVolume(t, s.lab(t), corev1.ReadWriteMany)
	must(t, v.server.DeleteVolume(t.Context(), v.handle()))
	p := v.create("p", restart(corev1.RestartPolicyAlways))
	v.shows(p, "does not exist")
	must(t, v.server.CreateVolume(t.Context(), v.handle()))
	p = v.ready(p)
	must(t, v.server.KillMount(storagelab.NomadNode(clientOf(p)), v.handle()))
	await(t, kube, p, time.Minute, "failed", phase(corev1.PodFailed))
	v.shows(p, "has died")
}

// Nomad frees the volume of a stopped allocation on a lost client, where the pod still writes.
//
//test:lane e2e-storage
func TestStorageNomadCSIOfALostClient(t *testing.T) {
	long(t)
	s := newStorage(t)
	must(t, s.lab(t).StartNomadPlugin(t.Context()))
	v := newNomadVolume(t, s.lab(t), corev1.ReadWriteOnce)
	old := v.ready(v.create("old", onClient("client-1"), restart(corev1.RestartPolicyAlways)))
	s.awaitRunningInNomad(t, v.name)
	heal := s.cutFromNomad(t, s.machine(t, "client-1"))
	await(t, kube, old, time.Minute, "unready", func(p *corev1.Pod) bool { return !ready(p) })
	remove(t, kube, old, nil)
	next := v.create("next", onClient("client-2"))
	awaitFailedMount(t, next, time.Minute, "client-1, which is unreachable")
	s.kill(t, devcluster.NomadKubelet)
	remove(t, kube, old, new(int64(0)))
	s.start(t, devcluster.NomadKubelet)
	time.Sleep(20 * time.Second) // without the reservation, Nomad starts the pod within 8 seconds
	if calls := v.server.Calls(storagelab.NomadNode("client-2"), v.handle()); slices.Contains(calls, "NodeStageVolume") {
		t.Errorf("the other client has mounted the volume: %v", calls)
	}
	heal()
	v.ready(next)
	name := "c-" + old.Annotations[translate.AnnotationAllocation]
	running, err := docker(t, s.machine(t, "client-1"), "ps", "--quiet", "--filter=name="+name)
	if err != nil || running != "" {
		t.Errorf("the old pod has the container %q, error: %v", running, err)
	}
}

// The pod of an earlier release keeps running and restarting with its volume, and keeps it from other clients.
//
//test:lane upgrade-from
func TestNomadCSIUpgrade(t *testing.T) {
	released := releasedProgram(t)
	program, current := filepath.Join(t.TempDir(), "nomad-kubelet"), filepath.Join(binDir(), "nomad-kubelet")
	must(t, os.Symlink(current, program))
	s := storage{fleet{newTestCluster(t, func(o *devcluster.Options) {
		o.Clients, o.NoDocker, o.NomadKubelet = 2, false, program
		o.Configure = func(c *config.Config) { dropNewerKeys(t, c) }
	})}}
	s.replaceShared(t)
	switchTo := func(version string) {
		must(t, errors.Join(s.Stop(t.Context(), devcluster.NomadKubelet), os.Remove(program), os.Symlink(version, program)))
		s.start(t, devcluster.NomadKubelet)
	}
	lab := s.startLab(t)
	must(t, lab.StartNomadPlugin(t.Context()))
	switchTo(released)
	v := newNomadVolume(t, lab, corev1.ReadWriteOnce)
	old := v.ready(v.create("old", onClient("client-1"), restart(corev1.RestartPolicyAlways)))
	switchTo(current)
	next := v.create("next", onClient("client-2"))
	awaitFailedMount(t, next, time.Minute, v.name+"/old")
	v.expect(old, "cat /data/old/file >/data/copy && echo done", "done")
	if n := status(v.ready(old), "c").RestartCount; n != 0 {
		t.Errorf("the pod has restarted %d times", n)
	}
	execIn(t, old, "c", nil, "kill", "1")
	await(t, kube, old, time.Minute, "restarted", func(p *corev1.Pod) bool { return restarted(1)(p) && ready(p) })
	v.expect(old, "cat /data/copy", "old")
	v.end(old)
	v.expect(v.ready(next), "cat /data/copy", "old")
}
