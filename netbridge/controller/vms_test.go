package controller

import (
	"context"
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/netstore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/consultest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
)

// vmLab has a pod network with four blocks of two addresses each. A namespace can have two.
type vmLab struct {
	*testing.T
	vmAssigner
	store    netstore.Store
	volumes  typedcorev1.PersistentVolumeInterface
	settings fabric.Settings
}

func TestAddressesOfVMs(t *testing.T) {
	kube := kubetest.Start(t, netlab.New(t, "kubernetes"), "127.0.0.1").Kube
	consul := consultest.Start(t, netlab.New(t, "consul"), false).Client
	if err := netstore.SetUp(t.Context(), kube, kubetest.Accounts); err != nil {
		t.Fatal(err)
	}
	for reg, store := range map[*registry.Registry]netstore.Store{
		registry.New(consul, "test"):                            netstore.Consul(consul, "test"),
		registry.InKubernetes(kube, netstore.Namespace, "test"): netstore.Kubernetes(kube, netstore.Namespace),
	} {
		for name, test := range map[string]func(*vmLab){
			"limits": (*vmLab).limits, "interruptions": (*vmLab).interruptions, "restores": (*vmLab).restores,
			"old agent": (*vmLab).oldAgent, "second cluster": (*vmLab).secondCluster,
			"restored block": (*vmLab).restoredBlock, "restored address": (*vmLab).restoredAddress,
			"trial restore": (*vmLab).trialRestore, "abandoned request": (*vmLab).abandonedRequest,
		} {
			t.Run(store.Name()+"/"+name, func(t *testing.T) {
				l := &vmLab{T: t, store: store, volumes: kube.CoreV1().PersistentVolumes(), vmAssigner: vmAssigner{
					registry: reg, kube: kube, perNamespace: 2, recorder: &record.FakeRecorder{}, log: hclog.NewNullLogger(),
				}}
				l.settings = fabric.Settings{BurstCIDR: netip.MustParsePrefix("10.77.0.0/27"), BlockBits: 29}
				l.settings.Complete()
				left, err := l.volumes.List(t.Context(), metav1.ListOptions{})
				l.must(nil, err)
				for _, pv := range left.Items {
					l.remove(pv.Name)
				}
				l.emptyStore()
				test(l)
			})
		}
	}
}

func (l *vmLab) must(_ any, err error) {
	l.Helper()
	if err != nil {
		l.Fatal(err)
	}
}

func (l *vmLab) emptyStore() {
	l.must(nil, errors.Join(l.store.DeleteAll(l.Context()), l.registry.SetSettings(l.Context(), l.settings)))
}

func (l *vmLab) list() []*corev1.PersistentVolume {
	all, err := l.vmAssigner.volumes(l.Context())
	l.must(nil, err)
	return all
}

func (l *vmLab) get(name string) *corev1.PersistentVolume {
	pv, err := l.volumes.Get(l.Context(), name, metav1.GetOptions{})
	l.must(nil, err)
	return pv
}

// add creates a volume whose namespace is the first letter of its name. With an address, it is like one from a backup.
func (l *vmLab) add(name, address string) {
	pv := localpv.Note(name, vmaddress.Assigned, []byte(address))
	if pv.Spec.ClaimRef.Namespace = name[:1]; address != "" {
		pv.Labels = map[string]string{vmaddress.Key: vmaddress.Keep}
	}
	l.must(l.volumes.Create(l.Context(), pv, metav1.CreateOptions{}))
	l.must(podaddress.Ask(l.Context(), l.kube, l.get(name)))
}

func (l *vmLab) remove(name string) {
	l.must(nil, l.volumes.Delete(l.Context(), name, metav1.DeleteOptions{}))
	pv := l.get(name)
	pv.Finalizers = nil
	l.must(l.volumes.Update(l.Context(), pv, metav1.UpdateOptions{}))
}

func (l *vmLab) records() vmaddress.Records {
	all, err := l.registry.VMAddresses(l.Context(), nil)
	l.must(nil, err)
	return all.Records
}

// address runs a pass, and returns the address of a volume, whose record must name it.
func (l *vmLab) address(name string) netip.Addr {
	l.Helper()
	l.must(nil, l.pass(l.Context(), l.list()))
	state := vmaddress.Of(l.get(name))
	if got := l.records()[state.Address]; got.Volume != name || got.User != state.User || state.Refused != "" {
		l.Fatalf("%s has %+v, and the record %+v", name, state, got)
	}
	return state.Address
}

func (l *vmLab) refused(name, why string) {
	l.Helper()
	l.must(nil, l.pass(l.Context(), l.list()))
	if got, err := podaddress.Ask(l.Context(), l.kube, l.get(name)); !strings.Contains(got, why) {
		l.Fatalf("%s: got %q and error %v, want %q", name, got, err, why)
	}
}

// askAgain is what a waiting pod does when the reason for its refusal has gone.
func (l *vmLab) askAgain(name string) {
	l.must(nil, l.pass(l.Context(), l.list()))
	l.must(podaddress.Ask(l.Context(), l.kube, l.get(name)))
}

func (l *vmLab) join(blocks int, held ...netip.Prefix) fabric.Node {
	node, err := l.registry.Claim(l.Context(), registry.Request{
		ID: "nomad/a", Settings: l.settings, Blocks: blocks, Held: held, MTU: 1450, Endpoint: netip.MustParseAddr("192.0.2.1"),
	})
	l.must(nil, errors.Join(err, l.registry.Heartbeat(l.Context(), "nomad/a", 0)))
	return node
}

func (l *vmLab) limits() {
	client := l.join(2)
	for _, name := range []string{"a1", "a2", "a3", "b1", "b2", "c1"} {
		l.add(name, "")
	}
	l.refused("a3", "namespace a has reached its limit of 2")
	l.refused("c1", "burstCIDR has no free block")
	l.remove("c1")
	l.remove("a1")
	l.askAgain("a3")
	if got := l.join(4); !got.Equal(client) {
		l.Errorf("a client has taken the blocks of VMs: %v", got)
	}
	for _, name := range []string{"a2", "a3", "b1", "b2"} {
		if a := l.address(name); fabric.Contains(client.CIDRs, a) {
			l.Errorf("%s has %s from a block of the client", name, a)
		}
		l.remove(name)
	}
	l.must(nil, l.pass(l.Context(), nil))
	if got := l.join(4); len(got.CIDRs) != 4 || len(l.records()) > 0 {
		l.Errorf("without volumes, a client gets %v, and the records are %v", got.CIDRs, l.records())
	}
}

// dying is the client of a nomad-kubelet that is killed before it creates the volume a1 again.
type dying struct {
	typedcorev1.PersistentVolumeInterface
}

func (d dying) Create(ctx context.Context, pv *corev1.PersistentVolume, o metav1.CreateOptions) (*corev1.PersistentVolume, error) {
	if pv.Name == "a1" {
		return nil, context.Canceled
	}
	return d.PersistentVolumeInterface.Create(ctx, pv, o)
}

func (l *vmLab) interruptions() {
	l.add("a1", "")
	outdated := l.list()
	outdated[0].ResourceVersion = "1" // so the pass ends between the record and the annotation
	l.must(nil, l.pass(l.Context(), outdated))
	written, a := l.records(), l.address("a1")
	l.must(nil, l.pass(l.Context(), outdated))
	if written[a].Volume != "a1" || len(l.records()) != 1 {
		l.Errorf("the records were %v, and are %v", written, l.records())
	}

	user := vmaddress.User{Client: "client", Allocation: "allocation"}
	if podaddress.Route(l.Context(), l.kube, l.get("a1"), a.Next(), user) == nil {
		l.Error("a pod with another address has got the route")
	}
	l.must(nil, podaddress.Route(l.Context(), l.kube, l.get("a1"), a, user))
	l.address("a1")
	_, err := localpv.Replace(l.Context(), dying{l.volumes}, "a1", func(*corev1.PersistentVolume) bool { return true })
	l.must(nil, l.pass(l.Context(), l.list()))
	if !errors.Is(err, context.Canceled) || l.records()[a].User != user {
		l.Errorf("in the middle of a move (%v), the records are %v", err, l.records())
	}
	l.must(localpv.Replace(l.Context(), l.volumes, "a1", func(*corev1.PersistentVolume) bool { return false }))
	if got := l.address("a1"); got != a {
		l.Errorf("after a move: got %s, want %s", got, a)
	}
}

func (l *vmLab) restores() {
	l.join(1, netip.MustParsePrefix("10.77.0.0/29"))
	l.add("a-new", "")
	l.add("b-restored", "10.77.0.14")
	for name, address := range map[string]string{
		"c-copy": "10.77.0.14", "d-of-a-client": "10.77.0.2", "e-outside": "10.244.0.2", "f-gateway": "10.77.0.13",
	} {
		l.add(name, address)
		if l.address(name).String() == address {
			l.Errorf("%s has kept %s", name, address)
		}
	}
	before := l.records()
	l.emptyStore()
	for a, r := range before {
		if got := l.address(r.Volume); got != a || (a.String() == "10.77.0.14") != (r.Volume == "b-restored") {
			l.Errorf("%s had %s, and has %s", r.Volume, a, got)
		}
	}
}

func (l *vmLab) oldAgent() {
	set := func(key, value string) {
		l.must(nil, l.store.Write(l.Context(), netstore.Op{Key: key, Value: []byte(value)}))
	}
	l.join(1)
	set("nodes/nomad/a", `{"v": 1}`)
	set("nodes/nomad/off", `{"v": 1}`)
	set("seen/nomad/off", time.Now().Add(-time.Hour).Format(time.RFC3339))
	l.add("a1", "")
	l.refused("a1", "machine nomad/a is of an earlier release")
	l.join(1)
	l.askAgain("a1")
	l.address("a1")
}

func (l *vmLab) secondCluster() {
	l.add("a1", "")
	a := l.address("a1")
	l.remove("a1")
	l.cluster += 2
	l.add("b1", a.String())
	if l.address("b1") == a {
		l.Error("a volume has the address of another cluster")
	}
	l.add("a1", a.String())
	if l.address("a1") != a {
		l.Error("a rebuilt cluster has not got its address back")
	}
}
