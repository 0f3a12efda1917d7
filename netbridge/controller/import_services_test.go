package controller

import (
	"maps"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// If "*" skips a name, then a Service that the controller created earlier with this name is obsolete.
func TestImportAllFindsObsoleteServices(t *testing.T) {
	i := &importer{exported: func() (map[string]bool, bool) { return map[string]bool{"exported": true}, true }}
	i.watches.names = &watch[map[string][]string]{
		answered: true, answer: map[string][]string{"consul": nil, "exported": nil, "web": nil},
	}
	want := map[string]bool{"consul": true, "exported": true, "gone": true, "web": false}
	services := map[string]*corev1.Service{}
	for name := range want {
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
}
