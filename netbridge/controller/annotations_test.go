package controller

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func service(annotations map[string]string, spec corev1.ServiceSpec) *corev1.Service {
	return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: annotations}, Spec: spec}
}

func TestExports(t *testing.T) {
	exporting := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{AnnotationExport: "true"}}}
	for _, c := range []struct {
		name string
		svc  *corev1.Service
		ns   *corev1.Namespace
		want bool
		err  string
	}{
		{"no annotation", service(nil, corev1.ServiceSpec{}), &corev1.Namespace{}, false, ""},
		{"true", service(map[string]string{AnnotationExport: "true"}, corev1.ServiceSpec{}), nil, true, ""},
		{"true on the namespace", service(nil, corev1.ServiceSpec{}), exporting, true, ""},
		{"false, true on the namespace", service(map[string]string{AnnotationExport: "false"}, corev1.ServiceSpec{}),
			exporting, false, ""},
		{"yes", service(map[string]string{AnnotationExport: "yes"}, corev1.ServiceSpec{}), nil, false, `not "yes"`},
		{"external", service(map[string]string{AnnotationExport: "true"},
			corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName}), nil, false, "spec.type: "},
		{"imported", service(map[string]string{AnnotationExport: "true", AnnotationImport: "db"},
			corev1.ServiceSpec{}), nil, false, "remove one"},
		{"imported, true on the namespace", service(map[string]string{AnnotationImport: "db"}, corev1.ServiceSpec{}),
			exporting, false, ""},
	} {
		got, err := isExported(c.svc, c.ns)
		if got != c.want || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%s: %v %v", c.name, got, err)
		}
	}
}

func TestPortOf(t *testing.T) {
	one := []corev1.ServicePort{{Port: 80}}
	two := []corev1.ServicePort{{Name: "http", Port: 80}, {Name: "admin", Port: 8081}}
	for _, c := range []struct {
		ports []corev1.ServicePort
		value string
		want  int32
		err   string
	}{
		{one, "", 80, ""}, {two, "admin", 8081, ""}, {two, "8081", 8081, ""}, {nil, "", 0, ""},
		{two, "", 0, "several ports, but a service in Consul has one: set this annotation to one of http, admin"},
		{two, "grpc", 0, `has no port "grpc": set this annotation to one of http, admin`},
		{one, "http", 0, `no port "http": set this annotation to one of 80`},
	} {
		a := map[string]string{}
		if c.value != "" {
			a[AnnotationPort] = c.value
		}
		p, err := consulPort(service(a, corev1.ServiceSpec{Ports: c.ports}))
		var got int32
		if p != nil {
			got = p.Port
		}
		if got != c.want || (err == nil) != (c.err == "") || err != nil && !strings.Contains(err.Error(), c.err) {
			t.Errorf("%v %q: %v %v", c.ports, c.value, got, err)
		}
	}
}

func TestNames(t *testing.T) {
	for _, c := range []struct{ annotation, allowed, want string }{
		{"", "", "web--shop"}, {"", "web", "web"}, {"front--shop", "", "front--shop"}, {"front", "f*", "front"},
		{"front", "", ""}, {"web--bank", "*", ""}, {"web--bank--shop", "", ""},
	} {
		svc := service(nil, corev1.ServiceSpec{})
		svc.Namespace = "shop"
		if c.annotation != "" {
			svc.Annotations = map[string]string{AnnotationService: c.annotation}
		}
		if got, err := consulName(svc, []string{c.allowed}); got != c.want || (err != nil) != (got == "") {
			t.Errorf("%+v: got %q, %v", c, got, err)
		}
	}
	renamed := service(map[string]string{}, corev1.ServiceSpec{})
	for _, bad := range []string{"", "Front End", "a.b"} {
		renamed.Annotations[AnnotationService] = bad
		if _, err := consulName(renamed, []string{"*"}); err == nil || !strings.Contains(err.Error(), AnnotationService) {
			t.Errorf("%q: %v", bad, err)
		}
	}
	if err := validateServiceName("db"); err != nil {
		t.Error(err)
	}
	if err := validateServiceName("my_db"); err == nil || !strings.Contains(err.Error(), `"my_db"`) {
		t.Error(err)
	}
}

func TestImports(t *testing.T) {
	a := map[string]string{AnnotationImport: "db", AnnotationTag: "primary"}
	if q, err := importOf(service(a, corev1.ServiceSpec{})); q != (consulQuery{"db", "primary"}) || err != nil {
		t.Error(q, err)
	}
	_, err := importOf(service(a, corev1.ServiceSpec{Selector: map[string]string{"a": "b"}}))
	if err == nil || !strings.HasPrefix(err.Error(), "spec.selector: ") {
		t.Error(err)
	}
	ns := &corev1.Namespace{}
	ns.Annotations = map[string]string{AnnotationImport: " db, web,,db"}
	if names, all := namespaceImports(ns); all || !slices.Equal(names, []string{"db", "web"}) {
		t.Error(names, all)
	}
	ns.Annotations[AnnotationImport] = ImportAll
	if names, all := namespaceImports(ns); !all || len(names) != 0 {
		t.Error(names, all)
	}
}
