package ownnetwork

import (
	"fmt"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

func TestServersOfALocalConsul(t *testing.T) {
	netlab.RequireRoot(t, "ip")
	consul := consultest.Start(t, netlab.New(t, "consul"), false)
	finder := Finder{ConsulAddress: consul.Address, Consul: consul.Client}
	found := finder.Find(t.Context(), nil)
	consul.Stop()
	if found = finder.Find(t.Context(), found); fmt.Sprint(found["a Consul server"]) != "[127.0.0.1]" {
		t.Errorf("got %v, want the server from before the outage", found)
	}
}

func TestResolve(t *testing.T) {
	got := Resolve(t.Context(), "https://192.0.2.3:8501/v1", "192.0.2.2:53", "192.0.2.1", "localhost:8500",
		"unix:///run/consul.sock", "[::1]:53", "")
	if want := "[127.0.0.1 192.0.2.1 192.0.2.2 192.0.2.3]"; fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}
