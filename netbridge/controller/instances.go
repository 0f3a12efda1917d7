package controller

import (
	"fmt"
	"maps"
	"net/netip"

	"github.com/hashicorp/consul/api"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// Metadata of exported instances in Consul.
const (
	// MetaSource is the metadata key for the origin of an instance. Our value is [SourceKubernetes]. Consul's UI shows
	// the value.
	MetaSource = "external-source"
	MetaFabric = "netbridge-fabric"
	// MetaCluster is the metadata key that identifies the cluster, because several clusters can share a pod network.
	// The value is the UID of the namespace kube-system.
	MetaCluster   = "kubernetes-cluster"
	MetaNamespace = "kubernetes-namespace"
	MetaService   = "kubernetes-service"

	SourceKubernetes = "kubernetes"
)

// isExportedBy reports whether the given pod network exported a service instance. It checks the instance's metadata.
func isExportedBy(fabric string, meta map[string]string) bool {
	return meta[MetaSource] == SourceKubernetes && meta[MetaFabric] == fabric
}

// serviceOf returns the namespace/name of an exported instance's Service.
func serviceOf(meta map[string]string) string { return meta[MetaNamespace] + "/" + meta[MetaService] }

// instancesOf returns the instances that Consul must have for a Service: one for each ready endpoint. The keys of the
// map are the instance IDs.
func instancesOf(fabric, cluster, name string, svc *corev1.Service,
	slices []*discoveryv1.EndpointSlice) (map[string]*api.AgentService, error) {
	port, err := consulPort(svc)
	if err != nil {
		return nil, err
	}
	instances := map[string]*api.AgentService{}
	for _, slice := range slices {
		if slice.AddressType != discoveryv1.AddressTypeIPv4 {
			continue // the pod network supports only IPv4
		}
		number, ok := endpointPort(slice, port)
		if !ok {
			continue
		}
		for _, e := range slice.Endpoints {
			// A nil Ready condition means "ready" (discovery/v1, EndpointConditions).
			if len(e.Addresses) == 0 || e.Conditions.Ready != nil && !*e.Conditions.Ready {
				continue
			}
			addr, err := netip.ParseAddr(e.Addresses[0])
			if err != nil {
				continue
			}
			id := fmt.Sprintf("%s/%s/%s", svc.Namespace, svc.Name, netip.AddrPortFrom(addr, uint16(number)))
			meta := map[string]string{
				MetaSource: SourceKubernetes, MetaFabric: fabric, MetaCluster: cluster,
				MetaNamespace: svc.Namespace, MetaService: svc.Name,
			}
			instances[id] = &api.AgentService{ID: id, Service: name, Address: addr.String(), Port: int(number), Meta: meta}
		}
	}
	return instances, nil
}

// endpointPort looks up a port of the Service in the EndpointSlice, and returns the port number of the endpoints. It
// returns false if the EndpointSlice lacks the port. For a Service without ports, port is nil, and the result is 0 and
// true.
func endpointPort(slice *discoveryv1.EndpointSlice, port *corev1.ServicePort) (int32, bool) {
	if port == nil {
		return 0, true
	}
	for _, p := range slice.Ports {
		name := ""
		if p.Name != nil {
			name = *p.Name
		}
		if name == port.Name && p.Port != nil {
			return *p.Port, true
		}
	}
	return 0, false
}

func sameInstance(a, b *api.AgentService) bool {
	return a.Service == b.Service && a.Address == b.Address && a.Port == b.Port && maps.Equal(a.Meta, b.Meta)
}
