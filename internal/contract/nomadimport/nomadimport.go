// Package nomadimport has the names and the setting with which a Service gets its endpoints from Nomad's own registry
// (docs/network/nomad-services.md).
package nomadimport

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"
)

// Annotations of a Service.
const (
	// AnnotationImport names the service in Nomad; see [Parse].
	AnnotationImport = "nomad-kubelet.io/nomad-import"
	// AnnotationPort selects one of several ports of the Service, by name or number.
	AnnotationPort = "nomad-kubelet.io/nomad-port"
	// AnnotationTag limits the import to the instances with this tag.
	AnnotationTag = "nomad-kubelet.io/nomad-tag"
)

// AllocationAnnotation is on an EndpointSlice with one imported instance. It has the ID of the instance's allocation.
const AllocationAnnotation = "nomad-kubelet.io/imported-allocation"

// Service is a service in Nomad's registry.
type Service struct{ Namespace, Name string }

func (s Service) String() string { return s.Namespace + "/" + s.Name }

var (
	namespaceName = regexp.MustCompile(`^[a-zA-Z0-9-]{1,128}$`)
	// Nomad validates a name before it replaces the variables, so a registered one need not be a DNS label.
	serviceName = regexp.MustCompile(`^\w[\w.-]{0,252}$`)
)

// Parse reads NAMESPACE/SERVICE, or SERVICE for the Nomad namespace "default".
func Parse(value string) (Service, error) {
	s := Service{"default", value}
	if namespace, name, found := strings.Cut(value, "/"); found {
		s = Service{namespace, name}
	}
	if !namespaceName.MatchString(s.Namespace) || !serviceName.MatchString(s.Name) {
		return Service{}, fmt.Errorf("%.80q does not name one service of Nomad: write SERVICE or NOMAD_NAMESPACE/SERVICE", value)
	}
	return s, nil
}

// Grants lists for each Kubernetes namespace the Nomad namespaces whose services it may import.
type Grants map[string][]string

// Check returns an error unless the Kubernetes namespace may import the service.
func (g Grants) Check(namespace string, s Service) error {
	if slices.Contains(g[namespace], s.Namespace) {
		return nil
	}
	return fmt.Errorf("namespace %s may not import from the Nomad namespace %s: an operator can add %[2]s to the list "+
		"podNetwork.controller.nomadImports.%[1]s in values.yaml", namespace, s.Namespace)
}

// Validate returns an error for each name that no namespace can have.
func (g Grants) Validate() error {
	const fix = "list each namespace by its name, as in {shop: [default]}"
	var errs []error
	for _, namespace := range slices.Sorted(maps.Keys(g)) {
		if len(validation.IsDNS1123Label(namespace)) > 0 {
			errs = append(errs, fmt.Errorf("nomadImports: %q is not a Kubernetes namespace: %s", namespace, fix))
		}
		for _, name := range g[namespace] {
			if !namespaceName.MatchString(name) {
				errs = append(errs, fmt.Errorf("nomadImports.%s: %q is not a Nomad namespace: %s", namespace, name, fix))
			}
		}
	}
	return errors.Join(errs...)
}
