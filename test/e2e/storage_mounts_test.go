package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// mountCase has a namespace with the shared claim "data".
type mountCase struct {
	storage
	server     *storagelab.Lab
	ns, handle string
}

func (s storage) mountCase(t *testing.T, opts ...claimOption) mountCase {
	t.Helper()
	c := mountCase{storage: s, server: s.lab(t), ns: namespace(t, kube)}
	c.handle = sharedClaim(t, c.ns, "data", corev1.ReadWriteMany, opts...)
	return c
}

// user creates a pod that has the claim, on the first client.
func (c mountCase) user(t *testing.T, name, script string, opts ...option) *corev1.Pod {
	t.Helper()
	return create(t, kube, c.ns, pod(name, script, append([]option{mountClaim("data"), onClient("client-1")}, opts...)...))
}

func (c mountCase) running(t *testing.T, name string, opts ...option) *corev1.Pod {
	t.Helper()
	return await(t, kube, c.user(t, name, obedient, opts...), time.Minute, "ready", ready)
}

func (mountCase) remove(t *testing.T, p *corev1.Pod) {
	t.Helper()
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 40*time.Second)
}

func (c mountCase) wantFile(t *testing.T, name, want string) {
	t.Helper()
	eventually(t, 20*time.Second, "the server has "+name, func() error {
		if got, err := c.server.ReadFile(t.Context(), c.handle, name); strings.TrimSpace(string(got)) != want {
			return fmt.Errorf("got %q and error %v, want %q", got, err, want)
		}
		return nil
	})
}

func (c mountCase) wantCalls(t *testing.T, want string) {
	t.Helper()
	calls := strings.Join(c.server.Calls("client-1", c.handle), " ")
	if got := strings.NewReplacer("Node", "", "Volume", "").Replace(calls); got != want {
		t.Errorf("got the calls %q, want %q", got, want)
	}
}

func (c mountCase) awaitUnstaged(t *testing.T) {
	t.Helper()
	eventually(t, 30*time.Second, "the volume is unstaged", func() error {
		if calls := c.server.Calls("client-1", c.handle); calls[len(calls)-1] != "NodeUnstageVolume" {
			return fmt.Errorf("got the calls %v", calls)
		}
		return nil
	})
}

//test:lane e2e-storage
func TestStorageMounts(t *testing.T) {
	s := newStorage(t)
	for name, test := range map[string]func(mountCase, *testing.T){
		"sharing": mountCase.testSharing, "dead": mountCase.testDeadMount, "hanging": mountCase.testHangingMount,
		"debug": mountCase.testDebug, "sandbox": mountCase.testSandbox, "VM": mountCase.testVM,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(s.mountCase(t), t) })
	}
	t.Run("secret", func(t *testing.T) {
		t.Parallel()
		s.mountCase(t, ofClass(storagelab.ClassWithSecret)).testSecret(t)
	})
}

func (c mountCase) testSharing(t *testing.T) {
	must(t, c.server.WriteFile(t.Context(), c.handle, "old", []byte("old")))
	reader := c.running(t, "reader", func(p *corev1.Pod) { p.Spec.Volumes[0].PersistentVolumeClaim.ReadOnly = true })
	writer := c.running(t, "writer", func(p *corev1.Pod) {
		group := new(int64(2000)) // SeaweedFS does not see the supplementary groups of a process
		p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsUser: new(int64(1000)), RunAsGroup: group, FSGroup: group}
		mounts := &p.Spec.Containers[0].VolumeMounts
		*mounts = append(*mounts, corev1.VolumeMount{Name: "data", MountPath: "/sub", SubPath: "a/b"})
	})
	if got := shellIn(t, writer, "echo new >/sub/f && echo er >>/data/old && stat -c %g /data/old"); got != "2000\n" {
		t.Errorf("an existing file has the group %q", got)
	}
	c.wantFile(t, "a/b/f", "new")
	if got := shellIn(t, reader, "cat /data/old; ! touch /data/x 2>&1"); !strings.HasPrefix(got, "older\n") ||
		!strings.Contains(got, "Read-only") {
		t.Errorf("the reader got %q", got)
	}
	eventually(t, time.Minute, "the claim has metrics", func() error {
		return seriesWithin(t, "metrics", map[string][2]float64{"kubelet_volume_stats_capacity_bytes": {1, 1e19}},
			`namespace="`+c.ns+`"`, `persistentvolumeclaim="data"`)
	})
	c.remove(t, reader)
	c.wantCalls(t, "Stage Publish Publish Unpublish")
	shellIn(t, writer, "echo last >/sub/f")
	c.remove(t, writer)
	c.wantCalls(t, "Stage Publish Publish Unpublish Unpublish Unstage")
	c.wantFile(t, "a/b/f", "last")
}

// A pod that runs only once waits for its mount. The Secret reaches neither Nomad nor the client's disk.
func (c mountCase) testSecret(t *testing.T) {
	p := c.user(t, "once", "echo ran >>/data/runs; until [ -e /tmp/end ]; do sleep 0.2; done")
	awaitFailedMount(t, p, time.Minute, `secret "storage" not found`)
	wrong, secrets := storagelab.Secret(), kube.CoreV1().Secrets(c.ns)
	wrong.StringData = map[string]string{storagelab.SecretKey: "guess"}
	_, err := secrets.Create(t.Context(), wrong, metav1.CreateOptions{})
	must(t, err)
	awaitFailedMount(t, p, time.Minute, "wrong or missing password")
	eventually(t, time.Minute, "the sleeper runs", func() error {
		allocs, _, err := nomad.Jobs().Allocations(jobID(cluster, p), false, nil)
		if len(allocs) != 1 || allocs[0].ClientStatus != api.AllocClientStatusRunning {
			return fmt.Errorf("got %s and error %v", toJSON(t, allocs), err)
		}
		return nil
	})
	await(t, kube, p, 20*time.Second, "creating", waits("ContainerCreating", ""))
	_, err = secrets.Update(t.Context(), storagelab.Secret(), metav1.UpdateOptions{})
	must(t, err)
	await(t, kube, p, time.Minute, "ready", ready)

	job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
	must(t, err)
	m, stored := c.machine(t, "client-1"), toJSON(t, job)
	records, _ := filepath.Glob(m.Path(m.DataDir() + "/nomad-kubelet-mounts/pods/*/*.json"))
	for _, file := range records {
		data, _ := os.ReadFile(file) // the pods of other tests come and go
		stored += string(data)
	}
	if !strings.Contains(stored, c.handle) || strings.Contains(stored, storagelab.Password) {
		t.Errorf("want the handle, but not the password, in %s", stored)
	}
	execIn(t, p, "c", nil, "touch", "/tmp/end") // the end of the container can interrupt it
	await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	c.wantFile(t, "runs", "ran")
	c.awaitUnstaged(t)
}

func (c mountCase) testDeadMount(t *testing.T) {
	p := c.running(t, "first", restart(corev1.RestartPolicyAlways))
	shellIn(t, p, "echo kept >/data/f")
	c.wantFile(t, "f", "kept")
	must(t, c.server.KillMount("client-1", c.handle))
	next := c.user(t, "next", "grep kept /data/f") // it meets the dead staging mount
	p = await(t, kube, p, time.Minute, "failed", phase(corev1.PodFailed))
	if p.Status.Reason != "VolumeMountLost" || !strings.Contains(p.Status.Message, `volume "data"`) {
		t.Errorf("got %s: %s", p.Status.Reason, p.Status.Message)
	}
	await(t, kube, next, time.Minute, "succeeded", phase(corev1.PodSucceeded))
}

func (c mountCase) testHangingMount(t *testing.T) {
	p := c.running(t, "p")
	resume, err := c.server.HangMount("client-1", c.handle)
	defer resume()
	must(t, err)
	other := c.mountCase(t)
	awaitEvent(t, kube, p, "VolumeNotResponding")
	bystander := other.running(t, "bystander")
	shellIn(t, bystander, "echo fine >/data/f")
	other.remove(t, bystander)
	other.wantCalls(t, "Stage Publish Unpublish Unstage")
	resume()
	shellIn(t, p, "echo again >/data/f")
	c.wantFile(t, "f", "again")
}

// An ephemeral container gets the mount. A copy of its job, which nomad-kubelet has not made, does not.
func (c mountCase) testDebug(t *testing.T) {
	p := c.running(t, "p")
	debug(t, kube, p, "look", "", "echo debug >>/data/f; "+obedient, func(ec *corev1.EphemeralContainer) {
		ec.VolumeMounts = p.Spec.Containers[0].VolumeMounts
	})
	p = await(t, kube, p, time.Minute, "debugged", ephemeralRunning("look"))
	c.wantFile(t, "f", "debug")

	jobs, _, err := nomad.Jobs().PrefixList("k8sx-")
	must(t, err)
	own := slices.IndexFunc(jobs, func(j *api.JobListStub) bool { return j.Name == c.ns+"/p/look" })
	job, _, err := nomad.Jobs().Info(jobs[own].ID, nil)
	must(t, err)
	task := job.TaskGroups[0].Tasks[0]
	var want runtimespec.Container
	must(t, json.Unmarshal([]byte(task.Env[runtimespec.Variable]), &want))
	want = runtimespec.Container{Log: c.ns + "_x_x/x", Allocation: allocOf(p), Volumes: want.Volumes}
	job.ID, task.Env[runtimespec.Variable] = &c.ns, want.Encode()
	_, _, err = nomad.Jobs().Register(job, nil)
	must(t, err)
	defer nomad.Jobs().Deregister(c.ns, true, nil)
	eventually(t, 40*time.Second, "the runtime refuses the other job", func() error {
		allocs, _, err := nomad.Jobs().Allocations(c.ns, false, nil)
		if text := toJSON(t, allocs); !strings.Contains(text, "belongs to another allocation") {
			return fmt.Errorf("got %s and error %v", text, err)
		}
		return nil
	})
	c.wantFile(t, "f", "debug")
}

func (c mountCase) testSandbox(t *testing.T) {
	need.File(t, filepath.Join(binDir(), "runsc"))
	p := c.user(t, "p", "dmesg | grep -om1 gVisor >/data/f", sandboxed)
	await(t, kube, p, sandboxStart, "succeeded", phase(corev1.PodSucceeded))
	c.wantFile(t, "f", "gVisor")
}

// A VM with a shared root volume and a shared disk finds its data on the other client.
func (c mountCase) testVM(t *testing.T) {
	long(t)
	sharedClaim(t, c.ns, "root", corev1.ReadWriteOnce)
	boot := func(client string) *corev1.Pod {
		return bootVM(t, c.ns, client, suspending, mountClaim("data"), onClient(client), func(p *corev1.Pod) {
			delete(p.Annotations, translate.AnnotationVMOnStop)
		})
	}
	first := boot("client-1")
	inGuest(t, first, "until grep -q ' /data ' /proc/mounts; do sleep 1; done; echo kept >/data/f; sync")
	deleteVM(t, first)
	c.wantCalls(t, "Stage Publish Unpublish Unstage")
	second := boot("client-2")
	if got := inGuest(t, second, "until grep -q ' /data ' /proc/mounts; do sleep 1; done; cat /data/f"); got != "kept" {
		t.Errorf("got %q", got)
	}
	deleteVM(t, second)
}

// Mounts outlive the agent and nomad-kubelet. After a reboot, a container waits until its volume is back.
//
//test:lane e2e-storage
func TestStorageMountRecovery(t *testing.T) {
	long(t)
	c := newStorage(t).mountCase(t)
	m := c.machine(t, "client-1")
	p := c.running(t, "p", restart(corev1.RestartPolicyAlways))
	must(t, c.Kill(t.Context(), devcluster.NomadKubelet))
	c.killAgents(t)
	c.start(t, devcluster.NomadKubelet)
	next := c.user(t, "next", "stat -fc %t /data | tee -a /data/starts; "+obedient, restart(corev1.RestartPolicyAlways),
		func(p *corev1.Pod) { p.Spec.HostNetwork = true })
	await(t, kube, next, time.Minute, "ready", ready)
	c.remove(t, p)
	c.wantCalls(t, "Stage Publish Publish Unpublish")
	const fuse = "65735546"
	c.wantFile(t, "starts", fuse)

	must(t, m.Kill(t.Context()))
	must(t, m.Start(t.Context()))
	await(t, kube, next, 90*time.Second, "restarted", func(p *corev1.Pod) bool { return ready(p) && restarted(1)(p) })
	c.wantFile(t, "starts", fuse+"\n"+fuse)
	c.remove(t, next)
	c.wantCalls(t, "Stage Publish Publish Unpublish Stage Publish Unpublish Unstage")
}

func (mountCase) killAgents(t *testing.T) {
	t.Helper()
	inAgents := &api.QueryOptions{Namespace: agentapi.Namespace}
	agents, _, err := nomad.Jobs().Allocations(agentapi.Job, false, inAgents)
	must(t, err)
	for _, a := range agents {
		if a.ClientStatus == api.AllocClientStatusRunning {
			must(t, nomad.Allocations().Signal(&api.Allocation{ID: a.ID}, inAgents, agentapi.Task, "SIGKILL"))
		}
	}
}

// While the server hangs, the agent can restart, a waiting pod can be deleted, and a container does not restart.
//
//test:lane e2e-storage
func TestStorageMountsOfHangingServer(t *testing.T) {
	long(t)
	c := newStorage(t).mountCase(t)
	fresh := c.mountCase(t)
	p := c.running(t, "p", restart(corev1.RestartPolicyAlways))
	resume, err := c.server.HangServer()
	defer resume()
	must(t, err)
	deleted, patient := fresh.user(t, "deleted", obedient), fresh.user(t, "patient", "echo ran >/data/f")
	awaitFailedMount(t, deleted, time.Minute, `olume "data"`)
	eventually(t, time.Minute, "the cache of the mount has expired", func() error {
		_, err := findEvent(t, kube, p, "VolumeNotResponding", "")
		return err
	})
	c.remove(t, deleted)
	execIn(t, p, "c", nil, "kill", "1")
	await(t, kube, p, 20*time.Second, "ended", func(p *corev1.Pod) bool { return !ready(p) })
	c.killAgents(t)
	c.remove(t, c.run(t, c.ns, pod("bystander", obedient, onClient("client-1"))))
	await(t, kube, p, 10*time.Second, "held back", func(p *corev1.Pod) bool {
		return p.Status.Phase == corev1.PodRunning && status(p, "c").State.Running == nil
	})
	resume()
	await(t, kube, p, time.Minute, "ready", ready)
	await(t, kube, patient, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	fresh.wantFile(t, "f", "ran")
}
