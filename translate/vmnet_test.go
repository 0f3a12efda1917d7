package translate

import (
	"errors"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// The guest has the pod's address if the runtime allows it, the pod does not choose the user network, and the pod has
// an address of its own.
func TestVMNetwork(t *testing.T) {
	for _, tc := range []struct {
		runtime, asked string
		hostNetwork    bool
		tap            bool
		rejected       string
	}{
		{runtime: "", tap: false},
		{runtime: "user", tap: false},
		{runtime: "tap", tap: true},
		{runtime: "tap", asked: "tap", tap: true},
		{runtime: "tap", asked: "user", tap: false},
		{runtime: "user", asked: "user", tap: false},
		{runtime: "tap", hostNetwork: true, tap: false},
		{runtime: "tap", asked: "tap", hostNetwork: true, rejected: "but the pod uses the client's network"},
		{runtime: "user", asked: "tap", rejected: "set config.network: tap"},
		{runtime: "", asked: "tap", rejected: "set config.network: tap"},
		{runtime: "tap", asked: "bridge", rejected: "use user or tap"},
	} {
		in := testInputs()
		rt := Runtime{Driver: "qemu", Config: map[string]any{}}
		if tc.runtime != "" {
			rt.Config[ConfigNetwork] = tc.runtime
		}
		in.Node.Runtimes = map[string]Runtime{"nomad-vm": rt}
		in.Node.HostAccess = HostAccess{HostNetwork: true, ImagePaths: []string{"/img"}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{
			RuntimeClassName: new("nomad-vm"), HostNetwork: tc.hostNetwork,
			Containers: []corev1.Container{{Name: "vm", Image: "/img/a"}},
		}}
		pod.Name, pod.Namespace, pod.UID = "vm", "default", "1"
		if tc.asked != "" {
			pod.Annotations = map[string]string{AnnotationVMNetwork: tc.asked}
		}
		res, err := Job(pod, in)
		if tc.rejected != "" {
			var rejected *RejectedError
			if !errors.As(err, &rejected) || !strings.Contains(err.Error(), tc.rejected) {
				t.Errorf("%+v: %v", tc, err)
			}
			continue
		}
		if err != nil {
			t.Errorf("%+v: %v", tc, err)
			continue
		}
		vm := res.Job.TaskGroups[0].Tasks[0]
		tap := slices.ContainsFunc(vm.Config["args"].([]string), func(a string) bool { return strings.HasPrefix(a, "tap,") })
		if _, ours := vm.Config[ConfigNetwork]; ours {
			t.Errorf("%+v: the driver gets the key network", tc)
		}
		if tap != tc.tap || (res.Files.VM.Guest != nil) != tc.tap {
			t.Errorf("%+v: tap %v, guest %v", tc, tap, res.Files.VM.Guest)
		}
	}
}

// qemu must listen on the port that Nomad has reserved, and on no other port of the client.
func TestVMHostPort(t *testing.T) {
	for network, want := range map[NetworkMode]string{NetworkHost: "tcp::2222-:22", NetworkBridge: "tcp::22-:22"} {
		in := testInputs()
		in.Node.Network, in.Node.HostAccess = network, HostAccess{HostPorts: true, ImagePaths: []string{"/img"}}
		pod := &corev1.Pod{Spec: corev1.PodSpec{RuntimeClassName: new("nomad-vm"), Containers: []corev1.Container{{
			Name: "vm", Image: "/img/a", Ports: []corev1.ContainerPort{{ContainerPort: 22, HostPort: 2222}},
		}}}}
		pod.Name, pod.Namespace, pod.UID = "vm", "default", "1"
		res, err := Job(pod, in)
		if err != nil {
			t.Fatal(err)
		}
		if args := res.Job.TaskGroups[0].Tasks[0].Config["args"].([]string); !slices.Contains(args,
			"user,id=net0,hostfwd="+want) {
			t.Errorf("network %s: got %q, want hostfwd=%s", network, args, want)
		}
	}
}
