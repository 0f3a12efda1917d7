package translate

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gpu"
)

// With inputs, a job needs no Variable and no template, and nothing that Nomad 2.0.4 refuses by default.
func TestJobsWithInputs(t *testing.T) {
	for _, dir := range cases(t) {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			pod, in := readCase(t, dir)
			res, err := Job(pod, in)
			if err != nil {
				in.Layout = LayoutVersion
				if _, oldErr := Job(pod, in); oldErr == nil {
					t.Errorf("only the first layout accepts the pod: %v", err)
				}
				return
			}
			if len(res.Items) > 0 || JobLayout(res.Job.Meta) != in.Layout {
				t.Errorf("got the items %v, and the metadata %v", res.Items, res.Job.Meta)
			}
			for i, task := range res.Job.TaskGroups[0].Tasks {
				if task.Driver != DriverDocker || task.Name == gpu.Task {
					continue
				}
				config, _ := json.Marshal(task.Config)
				if len(task.Templates) > 0 || len(task.Env) != 1 || strings.Contains(string(config), `"pid_mode":"container`) ||
					!strings.Contains(string(config), `"type":"local"`) || res.Files.Containers[i].Task != task.Name {
					t.Errorf("task %s has the environment %v, and the configuration %s", task.Name, task.Env, config)
				}
			}
		})
	}
}

func TestLayout(t *testing.T) {
	for name, c := range map[string]struct {
		node NodeProfile
		want int
	}{
		"no agent yet": {NodeProfile{}, LayoutInputs},
		"new agents":   {NodeProfile{Agent: InputsAgent}, LayoutInputs},
		"an old agent": {NodeProfile{Agent: InputsAgent - 1}, LayoutVersion},
		"VM":           {NodeProfile{Runtimes: map[string]Runtime{"": {Driver: DriverQemu}}}, LayoutVersion},
		"the operator's login": {
			NodeProfile{Runtimes: map[string]Runtime{"": {Config: map[string]any{"auth": "x"}}}}, LayoutVersion,
		},
	} {
		if got := Layout(&corev1.Pod{}, &c.node); got != c.want {
			t.Errorf("%s: got layout %d, want %d", name, got, c.want)
		}
	}
}

func mustInputs(t *testing.T, pod *corev1.Pod, in Inputs) []ContainerInputs {
	t.Helper()
	res, err := Job(pod, in)
	if err != nil {
		t.Fatal(err)
	}
	return res.Files.Containers
}

// A missing object of the environment holds back its container, and not the pod.
func TestMissingEnvironment(t *testing.T) {
	pod, in := readCase(t, "testdata/missing")
	pod.Spec.Volumes, pod.Spec.InitContainers = nil, []corev1.Container{{Name: "first", Image: "i:1"}}
	const want = `configmap "absent" not found; secret "gone" not found; couldn't find key b in ConfigMap default/there`
	if got := mustInputs(t, pod, in); got[0].Invalid != "" || got[1].Invalid != want {
		t.Errorf("got %+v", got)
	}
}
