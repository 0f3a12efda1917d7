package translate

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// twoVolumes returns a pod whose container has these mounts of its own volume and of a read-only one.
func twoVolumes(t *testing.T, mounts string) (*corev1.Pod, Inputs) {
	t.Helper()
	pod, in := readCase(t, "testdata/sandbox")
	pod.Annotations, pod.Spec, in.Node.Runtimes = nil, corev1.PodSpec{}, nil
	spec := `{volumes: [{name: own, emptyDir: {}}, {name: fixed, downwardAPI: {}}],
  containers: [{name: c, image: i, env: [{name: A, value: a}], volumeMounts: [` + mounts + `]}]}`
	if err := yaml.UnmarshalStrict([]byte(spec), &pod.Spec); err != nil {
		t.Fatal(err)
	}
	return pod, in
}

// A mount that another one hides leaves no trace in the job, so the other one cannot get its subPath or its rights.
func TestLastSpellingCounts(t *testing.T) {
	job := func(mounts string) *Result {
		result, err := Job(twoVolumes(t, mounts))
		if err != nil {
			t.Fatalf("%s: %v", mounts, err)
		}
		return result
	}
	const visible = "{name: fixed, mountPath: /a/x}"
	want := job(visible)
	for _, spelling := range []string{"/a/x/", "//a//x", "/a/./x", "/a/x/y/..", "/../a/x", "a/x"} {
		got := job(fmt.Sprintf("{name: own, mountPath: %q, subPath: made, readOnly: true}, %s", spelling, visible))
		if diff := cmp.Diff(want.Job.TaskGroups[0].Tasks, got.Job.TaskGroups[0].Tasks); diff != "" {
			t.Errorf("%s: %s", spelling, diff)
		}
		if !strings.Contains(fmt.Sprint(got.Notes), "the mount at /a/x hides it") {
			t.Errorf("%s: got the notes %v", spelling, got.Notes)
		}
	}
}

// A new pod is refused if its mounts cannot be told apart. One that runs keeps its files.
func TestSpellingsThatAreRefused(t *testing.T) {
	for mounts, want := range map[string]string{
		"{name: own, mountPath: /x/, subPathExpr: $(A)}, {name: fixed, mountPath: /x}":            "also has the path /x",
		"{name: own, mountPath: /dev/shm, subPath: made}, {name: fixed, mountPath: /.k8s/0}":      "also needs /.k8s/0",
		"{name: own, mountPath: /.k8s//0/, subPath: made}, {name: fixed, mountPath: /etc/hosts/}": "also needs /.k8s/0",
	} {
		mounts = strings.ReplaceAll(mounts, "$(A)", `"$(A)"`)
		if _, err := Job(twoVolumes(t, mounts)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got the error %v, want %q", mounts, err, want)
		}
		if _, err := Upkeep(twoVolumes(t, mounts)); err != nil {
			t.Errorf("%s: %v", mounts, err)
		}
	}
}

// A sandbox is rejected if two containers can write to one of the client's files at the same time.
func TestSandboxRejectsUnsharedFiles(t *testing.T) {
	for _, tc := range []struct {
		one, other string
		init, want bool
	}{
		{one: "", other: ""}, // gVisor holds it
		{one: "subPath: a", other: "subPath: b"},
		{one: "", other: "subPath: a/b", want: true},
		{one: "", other: "subPath: a/b", init: true},
		{one: "subPath: a", other: "subPathExpr: a", want: true},
		{one: "subPathExpr: a", other: "subPathExpr: a", want: true},
	} {
		pod, in := twoVolumes(t, "{name: own, mountPath: /v, "+tc.one+"}")
		second, _ := twoVolumes(t, "{name: own, mountPath: /v, "+tc.other+"}")
		if second.Spec.Containers[0].Name = "other"; tc.init {
			pod.Spec.InitContainers = second.Spec.Containers
		} else {
			pod.Spec.Containers = append(pod.Spec.Containers, second.Spec.Containers...)
		}
		pod.Spec.RuntimeClassName, in.Node.Runtimes = new("own"), map[string]Runtime{"own": {Driver: DriverDocker, Sandbox: true}}
		if _, err := Job(pod, in); (err != nil) != tc.want || tc.want && !strings.Contains(err.Error(), "no locks") {
			t.Errorf("%+v: got the error %v", tc, err)
		}
	}
}
