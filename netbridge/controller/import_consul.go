package controller

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// maxEndpointsPerSlice limits the size of an EndpointSlice. kube-controller-manager has the same default
// (--max-endpoints-per-slice).
const maxEndpointsPerSlice = 100

// consulSource is a service in Consul.
type consulSource struct {
	watches *consulWatches
	fabric  string
	query   consulQuery
}

// fromConsul returns the source of a Service that has [AnnotationImport].
func (i *importer) fromConsul(p *importPass, svc *corev1.Service) (source, error) {
	if i.consul == nil {
		return nil, needsConsul(svc, AnnotationImport)
	}
	q, err := importOf(svc)
	if err != nil {
		return nil, err
	}
	p.queries[q] = true
	return consulSource{&i.watches, i.fabric, q}, nil
}

// wanted leaves a service that has vanished from Consul to importer.checkMissing.
func (c consulSource) wanted(p *importPass, s serviceImport) (map[string]*discoveryv1.EndpointSlice, bool) {
	used := s.endpoints() > 0
	if used {
		p.used[c.query.String()] = true
	}
	entries, ok := c.watches.entries(c.query)
	if !ok {
		return nil, false
	}
	if entries = withoutExported(c.fabric, entries); len(entries) == 0 {
		if used {
			p.missing[c.query.String()] = true
		}
		return nil, false
	}
	byPort, err := healthyAddresses(entries)
	p.problems.add(s.svc, err)
	wanted, err := endpointSlices(s.svc, byPort)
	p.problems.add(s.svc, err)
	return wanted, err == nil
}

// withoutExported returns the Consul instances, except those that the controller of this fabric exported.
func withoutExported(fabric string, entries []*api.ServiceEntry) []*api.ServiceEntry {
	return slices.DeleteFunc(slices.Clone(entries), func(e *api.ServiceEntry) bool {
		return isExportedBy(fabric, e.Service.Meta)
	})
}

// healthyAddresses returns the addresses of the healthy instances by port, sorted. It skips
// instances that cannot be endpoints, and names them in the error.
func healthyAddresses(entries []*api.ServiceEntry) (map[int32][]netip.Addr, error) {
	byPort := map[int32][]netip.Addr{}
	var skipped []string
	for _, e := range entries {
		if e.Checks.AggregatedStatus() != api.HealthPassing {
			continue
		}
		address := e.Service.Address
		if address == "" {
			address = e.Node.Address
		}
		addr, ok := endpointAddress(address, e.Service.Port)
		if !ok {
			skipped = append(skipped, fmt.Sprintf("%s:%d", address, e.Service.Port))
			continue
		}
		port := int32(e.Service.Port)
		if !slices.Contains(byPort[port], addr) {
			byPort[port] = append(byPort[port], addr)
		}
	}
	for _, addrs := range byPort {
		slices.SortFunc(addrs, netip.Addr.Compare)
	}
	if len(skipped) > 0 {
		slices.Sort(skipped)
		return byPort, fmt.Errorf("%s: instances without a port or a routable IPv4 address cannot be endpoints: %s",
			annotationPath(AnnotationImport), strings.Join(slices.Compact(skipped), ", "))
	}
	return byPort, nil
}

// endpointSlices returns the EndpointSlices that a Service must have, keyed by their names. All endpoints of an
// EndpointSlice share the same port number. So instances with different ports go into different EndpointSlices.
func endpointSlices(svc *corev1.Service, byPort map[int32][]netip.Addr) (map[string]*discoveryv1.EndpointSlice, error) {
	port, err := importedPort(svc, AnnotationPort, "Consul")
	if err != nil {
		return nil, err
	}
	all := map[string]*discoveryv1.EndpointSlice{}
	for _, number := range slices.Sorted(maps.Keys(byPort)) {
		for n, addrs := range slices.Collect(slices.Chunk(byPort[number], maxEndpointsPerSlice)) {
			name := fmt.Sprintf("%s-consul-%d-%d", svc.Name, number, n)
			all[name] = newSlice(svc, name, port, number, addrs)
		}
	}
	return all, nil
}
