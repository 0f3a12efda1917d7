package translate

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// kernelOf translates a pod spec. It returns what the kernel gets for the container c, and that one's options for Docker.
func kernelOf(t *testing.T, runtime Runtime, spec string) (*podkernel.Spec, map[string]any, error) {
	t.Helper()
	pod, in := readCase(t, "testdata/sandbox")
	pod.Annotations, pod.Spec = nil, corev1.PodSpec{RuntimeClassName: new("own")}
	if err := yaml.UnmarshalStrict([]byte(spec), &pod.Spec); err != nil {
		t.Fatal(err)
	}
	runtime.Driver = DriverDocker
	in.Node.Runtimes, in.Node.HostAccess = map[string]Runtime{"own": runtime}, HostAccess{}
	result, err := Job(pod, in)
	if err != nil {
		return nil, nil, err
	}
	var c runtimespec.Container
	for _, task := range result.Job.TaskGroups[0].Tasks {
		if task.Name == "c" && json.Unmarshal([]byte(task.Env[runtimespec.Variable]), &c) == nil {
			return c.Kernel, task.Config, nil
		}
	}
	t.Fatal("the job has no instructions for c")
	return nil, nil, nil
}

func TestKernelRights(t *testing.T) {
	for _, tc := range []struct {
		vm       bool
		security string
		want     podkernel.Rights
	}{
		{false, "capabilities: {add: [SYS_ADMIN, CHOWN, NET_ADMIN], drop: [NET_ADMIN]}", podkernel.Rights{Capabilities: []string{"SYS_ADMIN"}}},
		{false, "seccompProfile: {type: Unconfined}, appArmorProfile: {type: Unconfined}", podkernel.Rights{}},
		{true, "privileged: true, seccompProfile: {type: RuntimeDefault}", podkernel.Rights{Privileged: true}},
	} {
		spec := "containers: [{name: c, image: i, securityContext: {" + tc.security + "}}]"
		runtime := Runtime{Sandbox: !tc.vm, VMPod: tc.vm}
		if _, _, err := kernelOf(t, runtime, spec); err == nil || !strings.Contains(err.Error(), "kernelRights") {
			t.Errorf("%s: got the error %v without the setting", tc.security, err)
		}
		runtime.KernelRights = new(true)
		kernel, docker, err := kernelOf(t, runtime, spec)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(tc.want, kernel.Rights); diff != "" {
			t.Errorf("%s: %s", tc.security, diff)
		}
		text, _ := json.Marshal(docker)
		for _, right := range []string{"sys_admin", "privileged", "unconfined"} {
			if strings.Contains(strings.ToLower(string(text)), right) {
				t.Errorf("%s: Docker gets %s", tc.security, text)
			}
		}
	}
}

// The kernel has room for the containers that run at the same time.
func TestKernelSize(t *testing.T) {
	const spec = `
overhead: {memory: 48Mi}
initContainers:
- {name: early, image: i, resources: {limits: {memory: 250Mi, cpu: 3}}}
- {name: side, image: i, restartPolicy: Always, resources: {limits: {memory: 100Mi, cpu: 500m}}}
- {name: late, image: i, resources: {limits: {memory: 200Mi, cpu: 1}}}
containers: [{name: c, image: i, resources: {limits: {memory: 50Mi, cpu: 1}}}]`
	for _, tc := range []struct {
		runtime      Runtime
		memory, cpus int64
	}{{Runtime{Sandbox: true}, 360, 0}, {Runtime{VMPod: true}, 300, 3}} {
		kernel, _, err := kernelOf(t, tc.runtime, spec)
		if err != nil {
			t.Fatal(err)
		}
		if p := kernel.Pod; p.MemoryMB != tc.memory || p.CPUs != tc.cpus || p.CPULimit != 3000 {
			t.Errorf("%+v: got %+v", tc.runtime, p)
		}
	}
}

// The runtime finds a mount by its path, so a second spelling could make a read-only volume writable.
func TestKernelMountsHaveOwnPaths(t *testing.T) {
	_, _, err := kernelOf(t, Runtime{Sandbox: true}, `
volumes: [{name: v, emptyDir: {}}, {name: fixed, downwardAPI: {}}]
containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /x/}, {name: fixed, mountPath: /x}]}]`)
	if err == nil || !strings.Contains(err.Error(), "another mount also has the path /x") {
		t.Errorf("got the error %v", err)
	}
}

// A guest gets a whole volume only if one of its containers can write all of it.
func TestKernelShares(t *testing.T) {
	for other, want := range map[string]podkernel.Share{
		"{name: v, mountPath: /v}":                 {Name: "v", Whole: true, Writable: true},
		"{name: v, mountPath: /v, readOnly: true}": {Name: "v/a"},
		"{name: v, mountPath: /v, subPath: a}":     {Name: "v/a", Writable: true},
		"{name: v, mountPath: /v, subPath: b}":     {Name: "v/a"},
	} {
		kernel, _, err := kernelOf(t, Runtime{VMPod: true}, `
volumes: [{name: v, emptyDir: {}}]
containers:
- {name: c, image: i, volumeMounts: [{name: v, mountPath: /v, subPath: a, readOnly: true}]}
- {name: d, image: i, volumeMounts: [`+other+`]}`)
		if err != nil {
			t.Fatal(err)
		}
		if got := kernel.Shares["/v"]; got != want {
			t.Errorf("beside %s: got %+v, want %+v", other, got, want)
		}
	}
}
