package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// changesPerPass is how many EndpointSlices of one namespace a pass writes, and how many it deletes. The rest waits for
// the next pass, so that other namespaces get their turn.
const changesPerPass = 50

// syncEndpoints gives a Service the EndpointSlices of its source.
func (i *importer) syncEndpoints(ctx context.Context, p *importPass, s serviceImport) {
	p.endpoints += s.endpoints()
	wanted, known := s.source.wanted(p, s)
	if !known {
		return
	}
	// Add first, so that a Service whose instances are replaced always has some.
	for name, slice := range wanted {
		if existing := s.slices[name]; existing != nil {
			if upToDate(existing, slice) {
				continue
			}
			slice.ResourceVersion = existing.ResourceVersion
		}
		if p.writes.take(slice.Namespace) {
			p.failed(i.writeSlice(ctx, slice))
		}
	}
	for name, existing := range s.slices {
		if wanted[name] == nil && p.deletions.take(existing.Namespace) {
			p.failed(i.deleteSlice(ctx, existing))
		}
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

var errNoPort = errors.New("spec.ports: an imported Service needs a port, whose traffic goes to the port of each instance")

// importedPort is [selectPort] for a Service that must have a port.
func importedPort(svc *corev1.Service, annotation, registry string) (*corev1.ServicePort, error) {
	port, err := selectPort(svc, annotation, registry)
	if err == nil && port == nil {
		err = errNoPort
	}
	return port, err
}

// endpointAddress returns false for an instance that cannot be an endpoint. The API server rejects special addresses
// such as loopback (validation.ValidateEndpointIP), and the pod network supports only IPv4.
func endpointAddress(address string, port int) (netip.Addr, bool) {
	addr, err := netip.ParseAddr(address)
	return addr, err == nil && addr.Is4() && addr.IsGlobalUnicast() && port > 0 && port <= math.MaxUint16
}

// newSlice returns an EndpointSlice that leads from a port of the Service to the target port of some addresses.
func newSlice(svc *corev1.Service, name string, port *corev1.ServicePort, target int32,
	addrs []netip.Addr) *discoveryv1.EndpointSlice {
	s := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: svc.Namespace, Name: name,
			Labels: map[string]string{discoveryv1.LabelServiceName: svc.Name, discoveryv1.LabelManagedBy: Manager},
			// Do not set blockOwnerDeletion: it would require permission to update the Service's finalizers.
			OwnerReferences: []metav1.OwnerReference{
				{APIVersion: "v1", Kind: "Service", Name: svc.Name, UID: svc.UID, Controller: new(true)},
			},
		},
		AddressType: discoveryv1.AddressTypeIPv4,
		Ports: []discoveryv1.EndpointPort{
			{Name: new(port.Name), Port: new(target), Protocol: new(cmp.Or(port.Protocol, corev1.ProtocolTCP))},
		},
	}
	for _, a := range addrs {
		s.Endpoints = append(s.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{a.String()}, Conditions: discoveryv1.EndpointConditions{Ready: new(true)},
		})
	}
	return s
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
