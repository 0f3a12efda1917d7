package fixednode

import (
	"bytes"
	"encoding/json"
	"net/netip"
	"sync"

	"github.com/containernetworking/cni/libcni"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
)

// shortcuts replaces the mapped port of an imported instance on this client with the address and the port inside its
// allocation. The kernel translates the destination of a connection only once. After kube-proxy's translation, the
// mapping would not apply, and callers on this client would find a closed port.
type shortcuts struct {
	cni *libcni.CNIConfig

	mu sync.Mutex
	// shown has what kube-proxy has got for each EndpointSlice of a local instance.
	shown map[types.UID]shortcut
}

type shortcut struct {
	instance instance
	target   netip.AddrPort
}

func newShortcuts(cniCache string) *shortcuts {
	return &shortcuts{cni: libcni.NewCNIConfigWithCacheDir(nil, cniCache, nil), shown: map[types.UID]shortcut{}}
}

// apply returns the EndpointSlice that kube-proxy gets. Any other object stays as it is.
func (s *shortcuts) apply(object json.RawMessage, deleted bool) (json.RawMessage, error) {
	var slice discoveryv1.EndpointSlice
	if !bytes.Contains(object, []byte(nomadimport.AllocationAnnotation)) || json.Unmarshal(object, &slice) != nil {
		return object, nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	in, ok := instanceOf(&slice)
	if deleted || !ok || !in.isLocal() {
		delete(s.shown, slice.UID)
		return object, nil
	}
	target := in.target(s.cni)
	s.shown[slice.UID] = shortcut{in, target}
	slice.Endpoints[0].Addresses[0], slice.Ports[0].Port = target.Addr().String(), new(int32(target.Port()))
	return json.Marshal(slice)
}

func instanceOf(slice *discoveryv1.EndpointSlice) (instance, bool) {
	allocation := slice.Annotations[nomadimport.AllocationAnnotation]
	if allocation == "" || len(slice.Endpoints) != 1 || len(slice.Endpoints[0].Addresses) != 1 || len(slice.Ports) != 1 {
		return instance{}, false
	}
	addr, _ := netip.ParseAddr(slice.Endpoints[0].Addresses[0])
	port := slice.Ports[0]
	if !addr.Is4() || port.Port == nil || port.Protocol == nil {
		return instance{}, false
	}
	return instance{allocation, string(*port.Protocol), netip.AddrPortFrom(addr, uint16(*port.Port))}, true
}

// outdated reports whether an allocation has got another address without a change of its EndpointSlice, as after a
// reboot. One that has only lost its address has ended, and its EndpointSlice will follow.
func (s *shortcuts) outdated() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, was := range s.shown {
		if now := was.instance.target(s.cni); now != was.target && now != was.instance.registered {
			return true
		}
	}
	return false
}

// forget is called when kube-proxy begins to read all EndpointSlices again.
func (s *shortcuts) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.shown)
}
