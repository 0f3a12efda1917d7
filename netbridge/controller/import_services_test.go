package controller

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The controller deletes its Services that "*" does not import. It deletes "consul" only in this namespace, because
// another namespace may import that service by name.
func TestImportAllFindsObsoleteServices(t *testing.T) {
	i := &importer{exported: func() (map[string]bool, bool) { return map[string]bool{"exported": true}, true }}
	i.watches.names = &watch[map[string][]string]{
		answered: true, answer: map[string][]string{"consul": nil, "exported": nil, "web": nil},
	}
	want := map[string]bool{"exported": true, "gone": true, "web": false}
	services := map[string]*corev1.Service{}
	for _, name := range []string{"consul", "exported", "gone", "web"} {
		services[name] = &corev1.Service{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{LabelCreated: Manager}}}
	}
	p := &importPass{queries: map[consulQuery]bool{}}
	i.findAll(p, &corev1.Namespace{}, nil, services)
	got := map[string]bool{}
	for _, w := range p.wanted {
		got[w.name] = w.obsolete
	}
	if !maps.Equal(got, want) {
		t.Errorf("obsolete: got %v, want %v", got, want)
	}
	if len(p.unwanted) != 1 || p.unwanted[0] != services["consul"] {
		t.Errorf("got %d unwanted Services, want only consul", len(p.unwanted))
	}
}
