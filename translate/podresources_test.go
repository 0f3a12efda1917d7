package translate

import (
	"encoding/json"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func TestPodLevelResources(t *testing.T) {
	const both = "{requests: {cpu: 500m, memory: 200Mi}, limits: {cpu: 1, memory: 300Mi}}"
	for _, c := range []struct {
		pod, second string
		over        bool
		// want has the reservation, and the limits of the pod and of each container in millicores and MiB.
		want string
	}{
		{both, "{}", true, "{500 200} 1000/300 1000/300 1000/300"},
		{both, "{}", false, "{500 300} 1000/300 1000/300 1000/300"},
		{both, "{limits: {cpu: 100m, memory: 50Mi}}", false, "{500 300} 1000/300 1000/300 100/50"},
		{"{limits: {memory: 300Mi}}", "{requests: {memory: 50Mi}}", true, "{4 60} 0/300 0/300 0/300"},
		{"{requests: {memory: 200Mi}}", "{}", false, "{4 200} 0/200 0/200 0/200"},
		{"{limits: {cpu: 2}}", "{requests: {memory: 50Mi}}", false, "{2000 178} 2000/0 2000/128 2000/50"},
	} {
		var pod corev1.Pod
		text := fmt.Sprintf("{resources: %s, containers: [{name: a, image: i}, {name: b, image: i, resources: %s}]}",
			c.pod, c.second)
		if err := yaml.Unmarshal([]byte(text), &pod.Spec); err != nil {
			t.Fatal(err)
		}
		node := NodeProfile{Network: NetworkBridge, DefaultMemoryMB: 128, MemoryOversubscription: c.over}
		result, err := Job(&pod, Inputs{Node: node, Layout: LayoutInputs})
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(Reservation(&pod, node))
		for i, task := range result.Job.TaskGroups[0].Tasks {
			var spec runtimespec.Container
			if err := json.Unmarshal([]byte(task.Env[runtimespec.Variable]), &spec); err != nil {
				t.Fatal(err)
			}
			for _, r := range []*runtimespec.Resources{spec.Pod, spec.Resources}[i:] {
				got += fmt.Sprintf(" %d/%d", r.CPULimit, r.MemoryLimit/mebi)
			}
		}
		if got != c.want {
			t.Errorf("%s, oversubscription %t: got %s, want %s", text, c.over, got, c.want)
		}
	}
}
