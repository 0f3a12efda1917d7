package translate

import (
	"encoding/json"
	"errors"
	"math/rand"
	"reflect"
	"strconv"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/apitesting/fuzzer"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/resource"
	metafuzzer "k8s.io/apimachinery/pkg/apis/meta/fuzzer"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// podWith returns a small pod that mutate has changed.
func podWith(mutate func(p *corev1.Pod, c *corev1.Container)) *corev1.Pod {
	p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "busybox:1.36"}}}}
	p.Namespace, p.Name, p.UID = "ns", "p", "0b5e0d5c-0000-4000-8000-000000000000"
	mutate(p, &p.Spec.Containers[0])
	return p
}

func mustTask(t *testing.T, p *corev1.Pod, in Inputs) *api.Task {
	t.Helper()
	res, err := Job(p, in)
	if err != nil {
		t.Fatal(err)
	}
	return res.Job.TaskGroups[0].Tasks[0]
}

// The cases of k8s.io/kubernetes/third_party/forked/golang/expansion.
func TestExpand(t *testing.T) {
	vars := map[string]string{"VAR_A": "A", "VAR_B": "B", "VAR_EMPTY": "", "VAR_REF": "$(VAR_A)"}
	lookup := func(name string) (text, bool) {
		v, ok := vars[name]
		return literal(v), ok
	}
	for in, want := range map[string]string{
		"":                          "",
		"plain":                     "plain",
		"$(VAR_A)":                  "A",
		"___$(VAR_B)___":            "___B___",
		"$(VAR_A)$(VAR_B)":          "AB",
		"$(VAR_EMPTY)":              "",
		"foo$(VAR_EMPTY)bar":        "foobar",
		"$(VAR_REF)":                "$(VAR_A)",
		"$$(VAR_A)_$(VAR_A)":        "$(VAR_A)_A",
		"f00-$(VAR_A)$$(VAR_B)":     "f00-A$(VAR_B)",
		"$$$(VAR_A)":                "$A",
		"$$$$(VAR_A)":               "$$(VAR_A)",
		"$$$$$$$(VAR_A)":            "$$$A",
		"$VAR_A":                    "$VAR_A",
		"$":                         "$",
		"$$":                        "$",
		"foo$$bar":                  "foo$bar",
		"$(UNKNOWN)":                "$(UNKNOWN)",
		"$(VAR_A":                   "$(VAR_A",
		"$(VAR_A\\)":                "$(VAR_A\\)",
		"foo$(VAR_A":                "foo$(VAR_A",
		"$()":                       "$()",
		"$(VAR_A)(VAR_B)":           "A(VAR_B)",
		"$(VAR_(A))":                "$(VAR_(A))",
		"--$($($($($--$(VAR_A)--":   "--$($($($($--$(VAR_A)--",
		"日本$(VAR_A)$日":              "日本A$日",
		"--flag=${NAME} %{ if }$$$": "--flag=${NAME} %{ if }$$",
	} {
		got, ok := new(expander).expand(in, lookup).static()
		if !ok || got != want {
			t.Errorf("expand(%q) = %q, want %q", in, got, want)
		}
	}
}

func TestResources(t *testing.T) {
	q := resource.MustParse
	for _, c := range []struct {
		name            string
		requests, limit corev1.ResourceList
		over            bool
		cpu, mem, max   int
		hard            bool
	}{
		{name: "nothing", cpu: 2, mem: 128},
		{name: "nothing, oversubscribed", over: true, cpu: 2, mem: 128, max: unlimitedMemory},
		{name: "one byte more than a MiB", requests: corev1.ResourceList{"memory": q("33554433")}, cpu: 2, mem: 33},
		{name: "little", requests: corev1.ResourceList{"cpu": q("1m"), "memory": q("1")}, over: true, cpu: 2, mem: 10,
			max: unlimitedMemory},
		{name: "huge", requests: corev1.ResourceList{"memory": q("2Ti")}, over: true, cpu: 2, mem: 2 << 20},
		{name: "less than a millicore", requests: corev1.ResourceList{"cpu": q("100u")}, cpu: 2, mem: 128},
		{name: "request and limit", requests: corev1.ResourceList{"cpu": q("250m"), "memory": q("64Mi")},
			limit: corev1.ResourceList{"cpu": q("1"), "memory": q("1Gi")}, over: true, cpu: 250, mem: 64, max: 1024},
		{name: "request and limit without oversubscription", requests: corev1.ResourceList{"memory": q("64Mi")},
			limit: corev1.ResourceList{"memory": q("1Gi")}, cpu: 2, mem: 1024},
		{name: "limit alone", limit: corev1.ResourceList{"cpu": q("1500m"), "memory": q("100M")}, over: true, cpu: 1500,
			mem: 96, hard: true},
		{name: "equal", requests: corev1.ResourceList{"cpu": q("2"), "memory": q("1Gi")},
			limit: corev1.ResourceList{"cpu": q("2"), "memory": q("1Gi")}, over: true, cpu: 2000, mem: 1024, hard: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			in := testInputs()
			in.Node.MemoryOversubscription = c.over
			task := mustTask(t, podWith(func(_ *corev1.Pod, k *corev1.Container) {
				k.Resources = corev1.ResourceRequirements{Requests: c.requests, Limits: c.limit}
			}), in)
			maxMB := 0
			if task.Resources.MemoryMaxMB != nil {
				maxMB = *task.Resources.MemoryMaxMB
			}
			hard := task.Config["cpu_hard_limit"] == true
			if *task.Resources.CPU != c.cpu || *task.Resources.MemoryMB != c.mem || maxMB != c.max || hard != c.hard {
				t.Errorf("cpu %d, memory %d, max %d, hard %v", *task.Resources.CPU, *task.Resources.MemoryMB, maxMB, hard)
			}
		})
	}
}

func TestPriorityKeepsOrder(t *testing.T) {
	last := 0
	for _, p := range []int32{-2147483648, -1000, -1, 0, 1, 10, 1000, 1000000, 1000000000, 2000000000, 2000001000} {
		got := priority(&p)
		if got < minPriority || got > maxPriority || got < last {
			t.Errorf("priority(%d) = %d after %d", p, got, last)
		}
		last = got
	}
	if priority(nil) != 50 {
		t.Error("no priority is not Nomad's default")
	}
}

// A task with siblings must never fail finally, because Nomad would then stop the siblings.
func TestNoTaskWithSiblingsMayFail(t *testing.T) {
	always := corev1.ContainerRestartPolicyAlways
	for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyAlways, corev1.RestartPolicyOnFailure,
		corev1.RestartPolicyNever} {
		p := podWith(func(p *corev1.Pod, _ *corev1.Container) {
			p.Spec.RestartPolicy = policy
			p.Spec.InitContainers = []corev1.Container{{Name: "i", Image: "i:1"},
				{Name: "s", Image: "s:1", RestartPolicy: &always}}
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "d", Image: "d:1"})
		})
		res, err := Job(p, testInputs())
		if err != nil {
			t.Fatal(err)
		}
		for _, task := range res.Job.TaskGroups[0].Tasks {
			r := task.RestartPolicy
			if *r.Mode != api.RestartPolicyModeDelay {
				t.Errorf("%s: task %s may fail: %+v", policy, task.Name, *r)
			}
		}
	}
}

// Each version of Nomad has its own setting that prevents a second copy of a pod.
func TestDisconnectedClient(t *testing.T) {
	for version, block := range map[string]bool{"": false, "1.6.3": false, "1.7.7+ent": false, "1.8.0-beta.1": false,
		"1.8.0": true, "1.8.0+ent": true, "2.0.3": true} {
		in := testInputs()
		in.Node.Nomad = version
		res, err := Job(podWith(func(*corev1.Pod, *corev1.Container) {}), in)
		if err != nil {
			t.Fatal(err)
		}
		g := res.Job.TaskGroups[0]
		//lint:ignore SA1019 older versions have no disconnect block
		old := g.MaxClientDisconnect
		if (g.Disconnect != nil) != block || (old == nil) != block {
			t.Errorf("%q: disconnect %v, max_client_disconnect %v", version, g.Disconnect, old)
		}
	}
}

// Servers from 1.10 on ignore max_client_disconnect, even if a client is old.
func TestDisconnectWithOldClient(t *testing.T) {
	in := testInputs()
	in.Node.Nomad, in.Node.NomadServers = "1.6.3", "1.10.0"
	res, err := Job(podWith(func(*corev1.Pod, *corev1.Container) {}), in)
	if err != nil || res.Job.TaskGroups[0].Disconnect == nil {
		t.Errorf("the job has no disconnect block (error: %v)", err)
	}
}

var fuzzCodecs = func() serializer.CodecFactory {
	scheme := runtime.NewScheme()
	_ = corev1.AddToScheme(scheme)
	return serializer.NewCodecFactory(scheme)
}()

// FuzzJob checks that each pod gives a result or an error of a known type, that a second translation gives the same,
// and that the job can be written as HCL.
func FuzzJob(f *testing.F) {
	for seed := range int64(50) {
		f.Add(seed, false)
		f.Add(seed, true)
	}
	f.Fuzz(func(t *testing.T, seed int64, open bool) {
		pod := &corev1.Pod{}
		fuzzer.FuzzerFor(metafuzzer.Funcs, rand.NewSource(seed), fuzzCodecs).NilChance(0.5).NumElements(1, 3).Fill(pod)
		in := testInputs()
		in.Offline = open
		if open {
			// Allow or remove what would reject every pod.
			in.Node.HostAccess = HostAccess{HostPaths: []string{"/"}, Privileged: true, Capabilities: []string{"ALL"},
				HostNetwork: true, HostPID: true, HostIPC: true, HostPorts: true, Unconfined: true}
			pod.Spec.RuntimeClassName = []*string{nil, new("nomad-vm"), new("mock")}[uint64(seed)%3]
			pod.Spec.Volumes, pod.Spec.Resources, pod.Spec.ResourceClaims, pod.Spec.HostUsers, pod.Spec.OS = nil, nil,
				nil, nil, nil
		}
		// Nearly every random pod is rejected. This part of it gets a job.
		plain := podWith(func(_ *corev1.Pod, c *corev1.Container) {
			for _, from := range pod.Spec.Containers {
				c.Command, c.Args, c.EnvFrom = from.Command, from.Args, from.EnvFrom
				for i, v := range from.Env {
					name := "V" + strconv.Itoa(i)
					c.Env, c.Args = append(c.Env, corev1.EnvVar{Name: name, Value: v.Value}), append(c.Args, "$("+name+")")
				}
			}
		})
		for _, pod := range []*corev1.Pod{pod, plain} {
			for _, in.Layout = range []int{Layout(pod, &in.Node), LayoutVersion} {
				checkAnyPod(t, pod, in)
			}
		}
	})
}

func checkAnyPod(t *testing.T, pod *corev1.Pod, in Inputs) {
	before := pod.DeepCopy()
	res, err := Job(pod, in)
	if !equality.Semantic.DeepEqual(before, pod) {
		t.Fatal("the pod was changed")
	}
	if err != nil {
		var refused *RejectedError
		var missing *MissingError
		if !errors.As(err, &refused) && !errors.As(err, &missing) {
			t.Fatalf("error of type %T", err)
		}
		return
	}
	if _, err := HCL(res.Job); err != nil {
		t.Fatal(err)
	}
	if again, _ := Job(pod, in); !reflect.DeepEqual(res, again) {
		t.Error("a second translation differs")
	}
}

// runtimeOf returns the instructions of a task for the runtime.
func runtimeOf(t *testing.T, task *api.Task) (c runtimespec.Container) {
	t.Helper()
	if task.Config["runtime"] != runtimespec.Runtime {
		t.Errorf("runtime %v", task.Config["runtime"])
	}
	if err := json.Unmarshal([]byte(task.Env[runtimespec.Variable]), &c); err != nil {
		t.Fatal(err)
	}
	return c
}

// Only the runtime knows the user of an image.
func TestImageUser(t *testing.T) {
	pod := podWith(func(p *corev1.Pod, c *corev1.Container) {
		p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsNonRoot: new(true), RunAsGroup: new(int64(3000))}
		p.Spec.Containers = append(p.Spec.Containers, *c.DeepCopy())
		p.Spec.Containers[1].Name = "d"
	})
	res, err := Job(pod, testInputs())
	if err != nil {
		t.Fatal(err)
	}
	if c := res.Job.Constraints; len(c) != 4 || c[0].LTarget != "${attr.driver.docker.runtimes}" ||
		c[0].RTarget != "(^|,)nomad-kubelet(,|$)" {
		t.Errorf("constraints %v", c)
	}
	for _, task := range res.Job.TaskGroups[0].Tasks {
		r := runtimeOf(t, task)
		who := `pod: "p_ns(0b5e0d5c-0000-4000-8000-000000000000)", container: ` + task.Name
		if task.User != "" || r.NonRoot != who || *r.Group != 3000 {
			t.Errorf("user %q, %+v", task.User, r)
		}
	}
}

// The runtime mounts the volumes, not Docker.
func TestMountsForTheRuntime(t *testing.T) {
	task := mustTask(t, podWith(func(p *corev1.Pod, c *corev1.Container) {
		p.Spec.Volumes = []corev1.Volume{
			{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
			{Name: "m", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{
				Medium: corev1.StorageMediumMemory, SizeLimit: new(resource.MustParse("1Mi")),
			}}},
		}
		c.VolumeMounts = []corev1.VolumeMount{
			{Name: "m", MountPath: "/memory", ReadOnly: true}, {Name: "v", MountPath: "/all"},
			{Name: "v", MountPath: "/one", SubPath: "a/./b/"}, {Name: "v", MountPath: "/etc/resolv.conf", SubPath: "f"},
			{Name: "v", MountPath: "/local"},
		}
	}), testInputs())
	r := runtimeOf(t, task)
	if diff := cmp.Diff(map[string]runtimespec.SubPath{"/one": {Path: "a/b"}, "/.k8s/0": {Path: "f"}},
		r.SubPaths); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff(map[string]string{"/.k8s/0": "/etc/resolv.conf", "/.k8s/1": "/local"}, r.Moved); diff != "" {
		t.Error(diff)
	}
	disk := runtimespec.Volume{Name: "v"}
	if diff := cmp.Diff(map[string]runtimespec.Volume{
		"/memory": {Name: "m", Kind: runtimespec.VolumeMemory, Bytes: 1 << 20, ReadOnly: true},
		"/all":    disk, "/one": disk, "/.k8s/0": disk, "/.k8s/1": disk,
	}, r.Volumes); diff != "" {
		t.Error(diff)
	}
	if task.Config["volumes"] != nil {
		t.Errorf("volumes of the engine: %v", task.Config["volumes"])
	}
}
