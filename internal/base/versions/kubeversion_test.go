package versions

import (
	"strings"
	"testing"
)

func TestKubelet(t *testing.T) {
	for in, want := range map[string]string{
		"v0.35.4": "v1.35.4", "v0.36.0-rc.1": "v1.36.0-rc.1", "(devel)": fallbackKubernetes,
	} {
		if got := releaseOf(in); got != want {
			t.Errorf("%s: %s, want %s", in, got, want)
		}
	}
	v := Kubelet("v0.1.0+dirty", "")
	if !strings.HasPrefix(v, "v1.") || !strings.HasSuffix(v, "+nomad-kubelet.0.1.0-dirty") {
		t.Errorf("version: %s", v)
	}
}

func TestKubeletIsNotNewerThanTheAPIServer(t *testing.T) {
	for server, want := range map[string]string{"v1.35.4-eks-1": "v1.35.4", "v1.99.0": release(), "": release()} {
		if got := Kubelet("v1", server); got != want+"+nomad-kubelet.1" {
			t.Errorf("API server %q: got %s, want %s", server, got, want)
		}
	}
}
