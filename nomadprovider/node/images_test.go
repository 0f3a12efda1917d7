package node

import (
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// soleClient is a healthy Nomad with one client.
type soleClient struct{ ClientSource }

func (soleClient) Healthy() (bool, time.Time, string)               { return true, time.Time{}, "" }
func (soleClient) Synced() bool                                     { return true }
func (soleClient) Client(id string) (nomadclients.ClientInfo, bool) { return client(id, 2000, 2), true }

func TestNewLeaderKeepsImagesUntilTheAgentReports(t *testing.T) {
	leader := func() (*Node, *fleet.Fleet) {
		f := fleet.New(soleClient{}, func(string) bool { return false }, clock.RealClock{})
		o := Options{Clients: soleClient{}, Log: hclog.NewNullLogger()}
		o.Client = &Client{ID: "a", Node: "nomad-1", Pool: New(o), Fleet: f, OtherJobs: &nomadclients.OtherJobs{}}
		return New(o), f
	}
	old, f := leader()
	f.ObserveImages("a", imageapi.Inventory{{Keys: []imageapi.Key{imageapi.KeyOf("app:1")}, Bytes: 1 << 30}})
	stored := old.buildNew()
	n, f := leader()
	n.o.Kube = fake.NewClientset(stored)
	if err := n.adopt(t.Context()); err != nil || len(stored.Status.Images) != 1 {
		t.Fatalf("adopt a Node with the images %v: %v", stored.Status.Images, err)
	}
	if got := n.buildNew().Status.Images; len(got) != 1 {
		t.Errorf("before the agent's report: got %v, want %v", got, stored.Status.Images)
	}
	f.ObserveImages("a", nil)
	if got := n.buildNew().Status.Images; len(got) != 0 {
		t.Errorf("after an empty report: got %v", got)
	}
}
