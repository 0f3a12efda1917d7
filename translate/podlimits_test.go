package translate

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcehelper "k8s.io/component-helpers/resource"
	"sigs.k8s.io/yaml"
)

func TestPodSums(t *testing.T) {
	sized := func(name, more string, milli, mib int) string {
		return fmt.Sprintf("{name: %s, image: i, %s resources: {limits: {cpu: %dm, memory: %dMi}}}", name, more, milli, mib)
	}
	const always = "restartPolicy: Always,"
	main := "containers: [" + sized("a", "", 100, 50) + ", " + sized("b", "", 200, 60) + "]"
	for _, c := range []struct {
		spec   string
		config map[string]any
		// want has the shares, the millicores and the MiB.
		want string
	}{
		{main, nil, "300 300 110"},
		{main + ", overhead: {cpu: 10m, memory: 7Mi}", nil, "310 310 117"},
		{main + ", initContainers: [" + sized("i", "", 50, 200) + "]", nil, "300 300 200"},
		{main + ", initContainers: [" + sized("s", always, 50, 20) + ", " + sized("i", "", 400, 100) + "]", nil, "450 450 130"},
		{main + ", initContainers: [" + sized("i", "", 400, 125) + ", " + sized("s", always, 50, 20) + "]", nil, "400 400 130"},
		{main + ", initContainers: [{name: i, image: i, resources: {limits: {memory: 20Mi}}}]", nil, "300 0 110"},
		{main + ", initContainers: [{name: i, image: i, resources: {requests: {memory: 20Mi}}}]", nil, "0 0 0"},
		{main + ", resources: {limits: {cpu: 1}}", nil, "300 0 110"},
		{main + ", ephemeralContainers: [{name: e, image: i}]", nil, "300 300 110"},
		{main, map[string]any{"memory_hard_limit": 500}, "300 300 0"},
	} {
		var pod corev1.Pod
		if err := yaml.Unmarshal([]byte("{"+c.spec+"}"), &pod.Spec); err != nil {
			t.Fatal(err)
		}
		node := NodeProfile{Network: NetworkBridge, Runtimes: map[string]Runtime{"": {Driver: DriverDocker, Config: c.config}}}
		result, err := Upkeep(&pod, Inputs{Node: node, Layout: LayoutInputs})
		if err != nil {
			t.Fatal(err)
		}
		all := result.Files.Containers
		if want := len(pod.Spec.InitContainers) + len(pod.Spec.EphemeralContainers) + 2; len(all) != want {
			t.Fatalf("%s: got the inputs of %d containers, want %d", c.spec, len(all), want)
		}
		upstream := resourcehelper.PodLimits(&pod, resourcehelper.PodResourcesOptions{})
		for _, in := range all {
			r := in.Pod
			if got := fmt.Sprint(r.CPUShares, r.CPULimit, r.MemoryLimit>>20); got != c.want {
				t.Errorf("%s: %s has %s, want %s", c.spec, in.Task, got, c.want)
			}
			if r.MemoryLimit > 0 && r.MemoryLimit != upstream.Memory().Value() {
				t.Errorf("%s: got %d bytes, but a kubelet has %s", c.spec, r.MemoryLimit, upstream.Memory())
			}
		}
	}
}
