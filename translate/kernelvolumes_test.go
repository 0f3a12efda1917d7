package translate

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/annotations"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
)

// writersPod returns a pod with an emptyDir, a claim under three names, and a container for each mount. A mount can
// begin with the kind of its container: init, sidecar or debug. "+" joins two mounts of one container.
func writersPod(t *testing.T, vm bool, mounts ...string) (*corev1.Pod, Inputs) {
	t.Helper()
	pod, in := readCase(t, "testdata/sandbox")
	pod.Annotations, pod.Spec = nil, corev1.PodSpec{RuntimeClassName: new("own")}
	in.Node.Runtimes, in.Offline = map[string]Runtime{"own": {Driver: DriverDocker, Sandbox: !vm, VMPod: vm}}, true
	in.Claims = map[string]Claim{"data": {Volume: &corev1.PersistentVolumeSpec{PersistentVolumeSource: corev1.PersistentVolumeSource{
		CSI: &corev1.CSIPersistentVolumeSource{
			Driver: CSIDriverHostVolume, VolumeHandle: "data", VolumeAttributes: map[string]string{AttributeClient: "client"},
		},
	}}}}
	in.Node.HostAccess.NFSServers, in.Node.HostAccess.NFSPaths = []string{"nas"}, []string{"nas:/data"}
	lists := map[string]string{}
	for i, m := range mounts {
		kind, fields, _ := strings.Cut(m, "{")
		fields, policy := strings.ReplaceAll(fields, "+{", ", {mountPath: /w, name: "), ""
		if kind == "sidecar" {
			kind, policy = "init", "restartPolicy: Always, "
		}
		lists[kind] += fmt.Sprintf("{name: c%d, image: i, %senv: [{name: A, value: a}], volumeMounts: [{mountPath: /v, name: %s]},",
			i, policy, fields)
	}
	if err := yaml.UnmarshalStrict([]byte(`
volumes:
- {name: dir, emptyDir: {}}
- {name: data, persistentVolumeClaim: {claimName: data}}
- {name: again, persistentVolumeClaim: {claimName: data}}
- {name: fixed, persistentVolumeClaim: {claimName: data, readOnly: true}}
- {name: nfs, nfs: {server: nas, path: /data}}
initContainers: [`+lists["init"]+`]
containers: [`+lists[""]+`]
ephemeralContainers: [`+lists["debug"]+`]`), &pod.Spec); err != nil {
		t.Fatal(err)
	}
	return pod, in
}

// Two writers that have one file in separate file systems are rejected, unless the pod says that their files are
// separate. With debug containers, the last one is judged.
func TestWritersWithoutCommonLocksAreRejected(t *testing.T) {
	for _, tc := range []struct {
		mounts      string
		sandbox, vm bool
	}{
		{"{dir}; {dir}", false, false},
		{"{dir, subPath: a}; {dir, subPath: a/}", false, false},
		{"{dir, subPath: a}; {dir, subPath: ab}", false, false},
		{"{dir}; {dir, subPath: a}", true, false},
		{"{dir, readOnly: true}; {dir, subPath: a}", false, false},
		{"{dir, subPath: a}; {dir, subPath: a/b}", true, true},
		{"{data}; {data}", true, false},
		{"{data, subPath: a}; {data, subPath: b}", false, false},
		{"init{data}; {data}", false, false},
		{"sidecar{data}; {data}", true, false},
		{"{nfs}", true, true},
		{"{nfs, readOnly: true}", false, false},
		{"{nfs, readOnly: true}; debug{nfs}", true, true},
		{"{dir, subPathExpr: $(A)}; {dir, subPathExpr: $(A)}", true, true},
		{"{dir, subPathExpr: $(A)}; {dir, subPath: a}", true, true},
		{"init{dir}; {dir, subPathExpr: $(A)}; {dir, subPathExpr: $(A)}", true, false},
		{"{dir, subPath: a}; {dir, subPath: a-b}; {dir, subPath: a/b/c}", true, true},
		{"init{dir, subPath: a}; {dir, subPath: a/b}", false, false},
		{"sidecar{dir, subPath: a}; init{dir, subPath: a/b}; {data}", true, true},
		{"init{dir, subPath: a}; {dir, subPath: a/b}; {dir, subPath: a/b}", true, false},
		{"{data, subPath: a}; {data, subPath: a}", true, false},
		{"{data, subPath: a}; {data, subPath: a/b, readOnly: true}", false, false},
		{"{data}; {again}", true, false},
		{"{data, subPath: a}; {again, subPath: a/b}", true, true},
		{"{data}; {fixed}", false, false},
		{"{fixed}; {data, subPath: a}; {again, subPath: a/b}", true, true},
		{"{data}; debug{data}", true, false},
		{"{data}; debug{again}", true, false},
		{"{data}; debug{data, readOnly: true}", false, false},
		{"{data}; debug{fixed}", false, false},
		{"{data, subPath: a}; debug{data}", true, true},
		{"{data, subPathExpr: $(A)}; debug{data}", true, true},
		{"{data, readOnly: true}; debug{data}", false, false},
		{"{data, readOnly: true}; debug{data}; debug{again}", true, false},
		{"{dir}; debug{dir}", true, false},
		{"{dir}; {dir}; debug{dir}", false, false},
		{"{data}+{again}", true, false},
		{"{data}+{data, subPath: a}", true, false},
		{"{data}+{fixed}", false, false},
		{"{data, subPath: a}+{data, subPath: a}", true, false},
		{"init{data, subPath: a}+{data, subPath: a/b}; {dir}", true, true},
		{"init{data}; {data, subPath: a}+{data, subPath: b}", false, false},
		{"{dir, subPathExpr: $(A)}+{dir, subPath: a}", true, true},
		{"{dir, subPathExpr: $(A)}+{dir, subPathExpr: $(A)}", true, true},
		{"{dir}+{dir}; {dir}", false, false},
		{"{dir}; debug{data}+{again}", true, false},
	} {
		for vm, want := range map[bool]bool{false: tc.sandbox, true: tc.vm} {
			pod, in := writersPod(t, vm, strings.Split(tc.mounts, "; ")...)
			if err := judgeWriters(t, pod, in); (err != nil) != want || want && !strings.Contains(err.Error(), "no locks") {
				t.Errorf("%s, VM %t: got the error %v", tc.mounts, vm, err)
			}
			if _, err := Upkeep(pod, in); err != nil {
				t.Errorf("%s, VM %t: a running pod gets the error %v", tc.mounts, vm, err)
			}
			for _, value := range []string{"true", "dir, again,nfs"} {
				pod.Annotations = map[string]string{annotations.SeparateFiles: value}
				if err := judgeWriters(t, pod, in); err != nil {
					t.Errorf("%s, VM %t, separate files in %s: %v", tc.mounts, vm, value, err)
				}
			}
		}
	}
}

// judgeWriters returns the error for the pod, or for its last debug container.
func judgeWriters(t *testing.T, pod *corev1.Pod, in Inputs) error {
	t.Helper()
	result, err := Job(pod, in)
	if debug := pod.Spec.EphemeralContainers; len(debug) > 0 {
		if err != nil {
			t.Fatal(err)
		}
		_, err = EphemeralJob(pod, debug[len(debug)-1].Name, &api.Allocation{ID: "a", Job: result.Job}, in)
	}
	return err
}

func TestSeparateFilesCountsOnlyForItsVolumes(t *testing.T) {
	for value, want := range map[string]string{"dir": "spec.volumes[data]", "date": `no volume "date"`, "": `no volume ""`} {
		pod, in := writersPod(t, false, "{data}", "{data}")
		pod.Annotations = map[string]string{annotations.SeparateFiles: value}
		if _, err := Job(pod, in); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got the error %v, want %s", value, err, want)
		}
	}
}

// A writer that has ended is not in the way of a debug container. Neither are two writers that an earlier release took.
func TestDebugContainerBesideFormerWriters(t *testing.T) {
	done := []corev1.ContainerStatus{{Name: "c0", State: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{}}}}
	for mounts, rejected := range map[string]bool{
		"init{data}; {dir}; debug{data}": false, "debug{data}; {dir}; debug{data}": false, "{data}; {data}; debug{dir}": false,
		"sidecar{data}; {dir}; debug{data}": true,
	} {
		pod, in := writersPod(t, false, strings.Split(mounts, "; ")...)
		pod.Annotations = map[string]string{annotations.SeparateFiles: "true"}
		result, err := Job(pod, in)
		if err != nil {
			t.Fatal(err)
		}
		pod.Annotations, pod.Status.InitContainerStatuses, pod.Status.EphemeralContainerStatuses = nil, done, done
		if _, err := EphemeralJob(pod, "c2", &api.Allocation{ID: "a", Job: result.Job}, in); (err != nil) != rejected {
			t.Errorf("%s: got the error %v", mounts, err)
		}
	}
}

// A reader loses no data, but it may wait for a socket.
func TestUnsharedSocketsAreNoted(t *testing.T) {
	result, err := Job(writersPod(t, false, "{dir, readOnly: true}", "{dir, subPath: a}"))
	if err != nil || !slices.ContainsFunc(result.Notes, func(n Note) bool { return strings.Contains(n.Message, "sockets") }) {
		t.Errorf("got %+v and the error %v", result, err)
	}
}

// The names of a claim are one file system in a VM, but a read-only name gives the guest no right to write.
func TestSharesOfClaimWithSeveralNames(t *testing.T) {
	for mounts, want := range map[string]podkernel.Share{
		"{again}; {data}":                         {Name: "data", Whole: true, Writable: true},
		"{data, subPath: a}; {again}":             {Name: "data", Whole: true, Writable: true},
		"{again, subPath: a}; {data, subPath: a}": {Name: "data/a", Writable: true},
		"{data, subPath: a}; {fixed}":             {Name: "data/a", Writable: true},
		"{data, readOnly: true}; {fixed}":         {Name: "data"},
		"{fixed}; {data}":                         {Name: "data"},
	} {
		b := newBuilder(writersPod(t, true, strings.Split(mounts, "; ")...))
		b.findRuntime()
		b.collectVolumes()
		b.kernelPlan()
		if got := b.shares(b.containers()[0])["/v"]; got != want {
			t.Errorf("%s: got %+v, want %+v", mounts, got, want)
		}
	}
}

// A deep subPath and many mounts cost a pod with its own kernel about as much time as they cost a pod with runc.
func TestKernelVolumesGrowLinearly(t *testing.T) {
	many := make([]corev1.VolumeMount, 8000)
	for i := range many {
		many[i] = corev1.VolumeMount{Name: "dir", MountPath: fmt.Sprint("/", i), SubPath: fmt.Sprint("a/", i)}
	}
	for _, mounts := range [][]corev1.VolumeMount{many, {{Name: "dir", MountPath: "/v", SubPath: strings.Repeat("a/", 60_000)}}} {
		took := func(runtime Runtime) time.Duration {
			pod, in := writersPod(t, false, "{dir}", "{dir}")
			pod.Spec.Containers[0].VolumeMounts, pod.Spec.Containers[1].VolumeMounts = mounts, mounts
			runtime.Driver = DriverDocker
			in.Node.Runtimes["own"] = runtime
			start := time.Now()
			if _, err := Job(pod, in); err != nil {
				t.Fatalf("%.200v", err)
			}
			return time.Since(start)
		}
		plain := took(Runtime{})
		for _, runtime := range []Runtime{{Sandbox: true}, {VMPod: true}} {
			if own := took(runtime); own > 20*plain+time.Second {
				t.Errorf("%d mounts, VM %t: the translation takes %v, and %v with runc", len(mounts), runtime.VMPod, own, plain)
			}
		}
	}
}

// Nobody writes to a volume that its access mode or its PersistentVolume makes read-only, whatever the mounts say.
func TestReadOnlyStorageHasNoWriters(t *testing.T) {
	for name, protect := range map[string]func(*Claim){
		"ReadOnlyMany": func(c *Claim) { c.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany} },
		"csi.readOnly": func(c *Claim) { c.Volume.CSI.ReadOnly = true },
		"not yet bound": func(c *Claim) {
			*c = Claim{Pending: "PVC is not bound", AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadOnlyMany}}
		},
	} {
		for _, mounts := range []string{"{data}; {again}", "{data, subPath: a}; {data, subPath: a/b}", "{data}; debug{data}"} {
			for _, vm := range []bool{false, true} {
				pod, in := writersPod(t, vm, strings.Split(mounts, "; ")...)
				claim := in.Claims["data"]
				if protect(&claim); claim.Volume == nil && len(pod.Spec.EphemeralContainers) > 0 {
					continue
				}
				in.Claims["data"] = claim
				if err := judgeWriters(t, pod, in); err != nil && strings.Contains(err.Error(), "no locks") {
					t.Errorf("%s, %s, VM %t: %v", name, mounts, vm, err)
				}
			}
		}
	}
}
