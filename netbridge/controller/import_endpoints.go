package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/hashicorp/consul/api"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// maxEndpointsPerSlice limits the size of an EndpointSlice. kube-controller-manager has the same default
// (--max-endpoints-per-slice).
const maxEndpointsPerSlice = 100

// syncEndpoints writes the EndpointSlices of a Service that imports a Consul service. It does nothing until Consul has
// answered. If the service has vanished from Consul, checkMissing decides later whether to delete the EndpointSlices.
func (i *importer) syncEndpoints(ctx context.Context, p *importPass, s serviceImport) {
	n := 0
	for _, slice := range s.slices {
		n += len(slice.Endpoints)
	}
	p.endpoints += n
	if n > 0 {
		p.used[s.query.String()] = true
	}
	entries, ok := i.watches.entries(s.query)
	if !ok {
		return
	}
	if entries = withoutExported(i.fabric, entries); len(entries) == 0 {
		if n > 0 {
			p.missing[s.query.String()] = true
		}
		return
	}
	byPort, err := healthyAddresses(entries)
	p.problems.add(s.svc, err)
	wanted, err := endpointSlices(s.svc, byPort)
	if err != nil {
		p.problems.add(s.svc, err)
		return
	}
	for _, existing := range s.slices {
		slice := wanted[existing.Name]
		delete(wanted, existing.Name)
		switch {
		case slice == nil:
			p.failed(i.deleteSlice(ctx, existing))
		case !upToDate(existing, slice):
			slice.ResourceVersion = existing.ResourceVersion
			p.failed(i.writeSlice(ctx, slice))
		}
	}
	for _, slice := range wanted {
		p.failed(i.writeSlice(ctx, slice))
	}
}

// writeSlice creates the EndpointSlice, or updates it if it has a resource version. It ignores
// conflicts: a conflict means that the cache is outdated, and the informer triggers another pass.
func (i *importer) writeSlice(ctx context.Context, s *discoveryv1.EndpointSlice) (err error) {
	client := i.kube.DiscoveryV1().EndpointSlices(s.Namespace)
	if s.ResourceVersion == "" {
		_, err = client.Create(ctx, s, metav1.CreateOptions{})
	} else {
		_, err = client.Update(ctx, s, metav1.UpdateOptions{})
	}
	switch {
	case apierrors.IsAlreadyExists(err) || apierrors.IsConflict(err) || apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("write EndpointSlice %s/%s: %w", s.Namespace, s.Name, err)
	}
	i.log.Info("imported", "slice", s.Namespace+"/"+s.Name, "endpoints", len(s.Endpoints))
	return nil
}

func (i *importer) deleteSlice(ctx context.Context, s *discoveryv1.EndpointSlice) error {
	err := i.kube.DiscoveryV1().EndpointSlices(s.Namespace).Delete(ctx, s.Name,
		metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &s.UID}})
	switch {
	case apierrors.IsNotFound(err) || apierrors.IsConflict(err):
		return nil
	case err != nil:
		return fmt.Errorf("delete EndpointSlice %s/%s: %w", s.Namespace, s.Name, err)
	}
	i.log.Info("stopped importing endpoints", "slice", s.Namespace+"/"+s.Name)
	return nil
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
		// Skip instances that have no port, or no usable address. The API server rejects special addresses such as
		// loopback (validation.ValidateEndpointIP), and the pod network supports only IPv4.
		addr, err := netip.ParseAddr(address)
		if err != nil || !addr.Is4() || !addr.IsGlobalUnicast() || e.Service.Port == 0 {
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

var errNoPort = errors.New("spec.ports: an imported Service needs a port, whose traffic goes to the port of each instance")

// endpointSlices returns the EndpointSlices that a Service must have, keyed by their names. All endpoints of an
// EndpointSlice share the same port number. So instances with different ports go into different EndpointSlices.
func endpointSlices(svc *corev1.Service, byPort map[int32][]netip.Addr) (map[string]*discoveryv1.EndpointSlice, error) {
	port, err := consulPort(svc)
	if err != nil {
		return nil, err
	}
	if port == nil {
		return nil, errNoPort
	}
	protocol := port.Protocol
	if protocol == "" {
		protocol = corev1.ProtocolTCP
	}
	all := map[string]*discoveryv1.EndpointSlice{}
	for _, number := range slices.Sorted(maps.Keys(byPort)) {
		n := 0
		for addrs := range slices.Chunk(byPort[number], maxEndpointsPerSlice) {
			s := &discoveryv1.EndpointSlice{
				ObjectMeta: metav1.ObjectMeta{
					Namespace: svc.Namespace, Name: fmt.Sprintf("%s-consul-%d-%d", svc.Name, number, n),
					Labels: map[string]string{discoveryv1.LabelServiceName: svc.Name, discoveryv1.LabelManagedBy: Manager},
					// Do not set blockOwnerDeletion: it would require permission to update the Service's
					// finalizers.
					OwnerReferences: []metav1.OwnerReference{
						{APIVersion: "v1", Kind: "Service", Name: svc.Name, UID: svc.UID, Controller: new(true)},
					},
				},
				AddressType: discoveryv1.AddressTypeIPv4,
				Ports:       []discoveryv1.EndpointPort{{Name: new(port.Name), Port: new(number), Protocol: new(protocol)}},
			}
			for _, a := range addrs {
				s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
					Addresses: []string{a.String()}, Conditions: discoveryv1.EndpointConditions{Ready: new(true)},
				})
			}
			all[s.Name] = s
			n++
		}
	}
	return all, nil
}

// upToDate reports whether the existing EndpointSlice has the wanted content. It ignores fields
// that the API server sets.
func upToDate(existing, wanted *discoveryv1.EndpointSlice) bool {
	return equality.Semantic.DeepEqual(existing.Ports, wanted.Ports) &&
		equality.Semantic.DeepEqual(existing.OwnerReferences, wanted.OwnerReferences) &&
		slices.EqualFunc(existing.Endpoints, wanted.Endpoints, func(a, b discoveryv1.Endpoint) bool {
			return slices.Equal(a.Addresses, b.Addresses) && a.Conditions.Ready != nil && *a.Conditions.Ready
		})
}
