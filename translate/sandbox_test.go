package translate

import (
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A running sandbox gets no debug container with runc after its class has lost the setting.
func TestRunningSandboxHasNoEphemeralContainers(t *testing.T) {
	pod, in := readCase(t, "testdata/sandbox")
	started, err := Job(pod, in)
	if err != nil {
		t.Fatal(err)
	}
	alloc := runningAs("c")
	alloc.Job, in.Node.Runtimes = started.Job, map[string]Runtime{SandboxClass: {Driver: DriverDocker}}
	if _, err := EphemeralJob(pod, "debugger", alloc, in); err == nil || !strings.Contains(err.Error(), "use kubectl exec") {
		t.Errorf("got error %v, want a rejection", err)
	}
}

// A configuration of the first release can have its own runtime with the name of the built-in sandbox.
func TestRuntimeDecidesOnSandbox(t *testing.T) {
	for _, tc := range []struct {
		class   string
		sandbox bool
		want    string
	}{{SandboxClass, false, runtimespec.Runtime}, {"other", true, runtimespec.SandboxRuntime}} {
		pod, in := readCase(t, "testdata/sandbox")
		pod.Spec.RuntimeClassName, pod.Annotations = &tc.class, nil
		in.Node.Runtimes = map[string]Runtime{tc.class: {Driver: DriverDocker, Sandbox: tc.sandbox}}
		job, err := Job(pod, in)
		if err != nil {
			t.Fatal(err)
		}
		for _, task := range job.Job.TaskGroups[0].Tasks {
			if got := task.Config["runtime"]; got != tc.want {
				t.Errorf("class %s, task %s: got runtime %v, want %s", tc.class, task.Name, got, tc.want)
			}
		}
	}
}
