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
		in.Layout = Layout(pod, &in.Node)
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

// In the client's network, a pod listens on its container port. Nomad must reserve that port, and no other.
func TestHostPortInClientNetwork(t *testing.T) {
	for _, class := range []*string{nil, new("nomad-vm")} {
		for _, tc := range []struct {
			network  NetworkMode
			hostPort int32
			rejected bool
		}{{NetworkHost, 2222, true}, {NetworkHost, 22, false}, {NetworkBridge, 2222, false}} {
			in := testInputs()
			in.Node.Network, in.Node.HostAccess = tc.network, HostAccess{HostPorts: true, ImagePaths: []string{"/img"}}
			pod := &corev1.Pod{Spec: corev1.PodSpec{RuntimeClassName: class, Containers: []corev1.Container{{
				Name: "c", Image: "/img/a", Ports: []corev1.ContainerPort{{ContainerPort: 22, HostPort: tc.hostPort}},
			}}}}
			pod.Name, pod.Namespace, pod.UID = "p", "default", "1"
			in.Layout = Layout(pod, &in.Node)
			_, err := Job(pod, in)
			if tc.rejected != (err != nil) || tc.rejected && !strings.Contains(err.Error(), "set hostPort to 22") {
				t.Errorf("VM %v, %+v: %v", class != nil, tc, err)
			}
		}
	}
}
