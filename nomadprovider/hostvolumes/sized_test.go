package hostvolumes

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/client-go/kubernetes/fake"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/abandoned"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// firstRefuses has agents of which that of client 1 answers each request for a sized volume with an HTTP status.
type firstRefuses struct {
	clients
	sizedAgents
	status int
}

func (a firstRefuses) MakeSizedVolume(_ context.Context, client, _ string, _ int64) error {
	if client == "1" {
		return &agents.Error{Status: a.status, Message: http.StatusText(a.status)}
	}
	return nil
}

func TestSizedVolumeFindsAClient(t *testing.T) {
	const full, old, silent = http.StatusInsufficientStorage, http.StatusNotFound, http.StatusServiceUnavailable
	for _, c := range []struct {
		status, clients          int
		parameter, request, want string
	}{
		{full, 2, "true", "1Mi", "16Mi on 2"},
		{old, 2, "true", "1G", "954Mi on 2"},
		{full, 2, "false", "1Mi", "1Mi on 1"},
		{silent, 2, "true", "1Gi", "client a: Service Unavailable"},
		{full, 1, "true", "1Gi", "client a: Insufficient Storage"},
		{full, 2, "yes", "1Gi", `use "true" or "false"`},
		{full, 2, "true", "100E", "at most 1Pi"},
	} {
		list := []Client{{ID: "1", Name: "a", Ready: true}, {ID: "2", Name: "b", Ready: true}}[:c.clients]
		p := &provisioner{Options: Options{
			Kube: fake.NewClientset(), Agents: firstRefuses{clients: clients{"1": nil}, status: c.status},
			Nodes: []Node{{Name: "n", Clients: func() []Client { return list }, OneClient: c.clients == 1}},
			Log:   hclog.NewNullLogger(),
		}}
		o := optionsFor("v", "n", map[string]string{volumesize.Parameter: c.parameter}, corev1.ReadWriteOnce)
		o.PVC.Spec.Resources.Requests[corev1.ResourceStorage] = resource.MustParse(c.request)
		switch pv, state, err := p.Provision(t.Context(), o); {
		case (state == controller.ProvisioningReschedule) != (c.clients == 1):
			t.Errorf("%v: the state is %s", c, state)
		case err != nil:
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("%v: %v", c, err)
			}
		case pv.Spec.Capacity.Storage().String()+" on "+localpv.Client(pv) != c.want,
			(volumesize.Enforced(&pv.Spec) > 0) != (c.parameter == "true"):
			t.Errorf("%v: got %v", c, &pv.Spec)
		}
	}
}

func TestAbandonedVolumeWithAnObjectStays(t *testing.T) {
	data := clients{"1": {"restored", "deleted"}}
	restored := (&provisioner{}).persistentVolume(optionsFor("restored", "", nil), Client{ID: "1"})
	o := Options{Kube: fake.NewClientset(restored), Agents: data, Log: hclog.NewNullLogger()}
	for _, name := range []string{"restored", "deleted"} {
		if err := o.deleteAbandoned(t.Context(), abandoned.Volume{Client: "1", Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	if got := strings.Join(data["1"], " "); got != "restored" {
		t.Errorf("the client has %q", got)
	}
}
