package controller

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
)

// Annotations of Services. Some are also valid on Namespaces.
const (
	// AnnotationExport with the value "true" registers a Service in Consul. A Namespace can set the default for its
	// Services.
	AnnotationExport = "nomad-kubelet.io/consul-export"
	// AnnotationService sets the name of an exported Kubernetes Service in Consul.
	//
	// Without the annotation, the Service "web" in namespace "shop" gets one of two names:
	//   - "web", if [Export.Names] allows that name for "shop"
	//   - "web--shop" otherwise
	AnnotationService = "nomad-kubelet.io/consul-service"
	// AnnotationPort selects the port to export or import, by name or number. A Service with several ports needs it.
	AnnotationPort = "nomad-kubelet.io/consul-port"
	// AnnotationImport makes Consul services available in Kubernetes.
	//   - On a Service, it names one Consul service. The instances become the Service's endpoints.
	//   - On a Namespace, it is a comma-separated list of Consul services, or [ImportAll]. The controller creates a
	//     Service for each of them.
	AnnotationImport = "nomad-kubelet.io/consul-import"
	// AnnotationTag limits an import to the instances with this tag.
	AnnotationTag = "nomad-kubelet.io/consul-tag"
)

// ImportAll is the value of [AnnotationImport] that makes a Namespace import all services.
const ImportAll = "*"

// LabelCreated marks a Service that the controller created because a Namespace imports it from Consul. The label's
// value is [Manager].
const LabelCreated = "nomad-kubelet.io/consul-import-made"

// Manager is the value of the label endpointslice.kubernetes.io/managed-by on the controller's EndpointSlices.
const Manager = "netbridge.nomad-kubelet.io"

// annotationPath returns the path of an annotation, for error messages.
func annotationPath(name string) string { return "metadata.annotations[" + name + "]" }

// isExported reports whether the Service must be in Consul. The Service's annotation has priority
// over the Namespace's annotation. ns can be nil.
func isExported(svc *corev1.Service, ns *corev1.Namespace) (bool, error) {
	value, explicit := svc.Annotations[AnnotationExport]
	if !explicit && ns != nil {
		value = ns.Annotations[AnnotationExport]
	}
	switch value {
	case "true":
	case "", "false":
		return false, nil
	default:
		return false, fmt.Errorf("%s: must be \"true\" or \"false\", not %q", annotationPath(AnnotationExport), value)
	}
	switch {
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
		return false, fmt.Errorf("spec.type: a Service of type ExternalName has no endpoints to export: "+
			"register the external name in Consul yourself, or set %s to \"false\"", annotationPath(AnnotationExport))
	case svc.Annotations[AnnotationImport] != "":
		if !explicit {
			return false, nil // the Namespace's annotation does not apply to imported Services
		}
		return false, fmt.Errorf("%s: a Service that is imported from Consul cannot be exported: "+
			"remove one of the two annotations", annotationPath(AnnotationExport))
	}
	return true, nil
}

// consulPort is [selectPort] for Consul.
func consulPort(svc *corev1.Service) (*corev1.ServicePort, error) {
	return selectPort(svc, AnnotationPort, "Consul")
}

// selectPort chooses which of the Service's ports to export or import. It returns nil if the Service has no ports.
func selectPort(svc *corev1.Service, annotation, registry string) (*corev1.ServicePort, error) {
	ports := svc.Spec.Ports
	value, ok := svc.Annotations[annotation]
	if !ok {
		switch len(ports) {
		case 0:
			return nil, nil
		case 1:
			return &ports[0], nil
		}
		return nil, fmt.Errorf("%s: the Service has several ports, but a service in %s has one: "+
			"set this annotation to one of %s", annotationPath(annotation), registry, portNames(ports))
	}
	i := slices.IndexFunc(ports, func(p corev1.ServicePort) bool {
		return p.Name == value && value != "" || strconv.Itoa(int(p.Port)) == value
	})
	if i < 0 {
		return nil, fmt.Errorf("%s: the Service has no port %.80q: set this annotation to one of %s",
			annotationPath(annotation), value, portNames(ports))
	}
	return &ports[i], nil
}

func portNames(ports []corev1.ServicePort) string {
	var names []string
	for _, p := range ports {
		name := p.Name
		if name == "" {
			name = strconv.Itoa(int(p.Port))
		}
		names = append(names, name)
	}
	return strings.Join(names, ", ")
}

// importOf returns the Consul service and tag that svc imports. The result is empty if svc imports nothing.
func importOf(svc *corev1.Service) (consulQuery, error) {
	name := svc.Annotations[AnnotationImport]
	switch {
	case name == "":
		return consulQuery{}, nil
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
		return consulQuery{}, fmt.Errorf("spec.type: a Service of type ExternalName cannot have endpoints: "+
			"change the type, or remove %s", annotationPath(AnnotationImport))
	case len(svc.Spec.Selector) > 0:
		return consulQuery{}, fmt.Errorf("spec.selector: both the selector and %s set the endpoints: remove one of them",
			annotationPath(AnnotationImport))
	}
	return consulQuery{name, svc.Annotations[AnnotationTag]}, nil
}

// namespaceImports returns the sorted names of the Consul services that the Namespace imports. The second result
// reports whether the Namespace imports every service.
func namespaceImports(ns *corev1.Namespace) (names []string, all bool) {
	for name := range strings.SplitSeq(ns.Annotations[AnnotationImport], ",") {
		switch name = strings.TrimSpace(name); name {
		case "":
		case ImportAll:
			all = true
		default:
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), all
}

// validateServiceName returns an error if the name of a Consul service is not a valid name for a
// Kubernetes Service (apimachinery, IsDNS1035Label).
func validateServiceName(name string) error {
	if errs := validation.IsDNS1035Label(name); len(errs) > 0 {
		return fmt.Errorf("%s: %q is not a valid name for a Service: %s; "+
			"create a Service with another name and the annotation %s: %q",
			annotationPath(AnnotationImport), name, errs[0], AnnotationImport, name)
	}
	return nil
}
