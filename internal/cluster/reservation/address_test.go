package reservation

import (
	"net/netip"
	"testing"

	"k8s.io/apimachinery/pkg/types"
)

// After a restore, the VMs of two volumes can ask for one address.
func TestOneVMHasAnAddress(t *testing.T) {
	vm := func(name, address string) Holder {
		return Holder{UID: types.UID(name), Namespace: name, VM: true, Client: name, Uses: []Use{
			{Volume: name, Kind: Local, Scope: Anybody}, UseOfAddress(netip.MustParseAddr(address)),
		}}
	}
	first := vm("a", "10.77.0.2")
	const want = "address 10.77.0.2 is still in use by a pod of another namespace (UID a)"
	if v := loaded(first).Check(vm("b", "10.77.0.2")); !v.Wait || v.Reason != want {
		t.Errorf("with the same address: got %+v", v)
	}
	if v := loaded(first).Check(vm("b", "10.77.0.6")); v.Wait {
		t.Errorf("with another address: got %+v", v)
	}
	if !first.Portable() {
		t.Error("the reservation would end when Nomad forgets a lost client")
	}
}
