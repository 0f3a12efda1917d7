package controller

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/internal/nomadwatch"
)

func nomadImporter() (*importer, chan string) {
	events := record.NewFakeRecorder(100)
	return &importer{
		serviceSync: serviceSync{problems: &problemRecorder{recorder: events}},
		nomad:       &nomadwatch.Watcher{}, nomadProblems: &problemRecorder{recorder: events},
		grants: nomadimport.Grants{"": {"default"}},
	}, events.Events
}

func TestRefusedNomadImports(t *testing.T) {
	const key = nomadimport.AnnotationImport
	for _, c := range []struct {
		key, value string
		spec       corev1.ServiceSpec
		want       string
	}{
		{key: key, value: "", want: "write SERVICE"},
		{key: key, value: "..", want: "write SERVICE"},
		{key: key, value: "/db", want: "write SERVICE"},
		{key: key, value: "a,b", want: "write SERVICE"},
		{key: key, value: "db?namespace=bank", want: "write SERVICE"},
		{key: key, value: strings.Repeat("a", 1e5), want: "write SERVICE"},
		{key: key, value: "Default/db", want: "may not import"},
		{key, "db", corev1.ServiceSpec{Type: corev1.ServiceTypeExternalName}, "spec.type"},
		{key, "db", corev1.ServiceSpec{IPFamilies: []corev1.IPFamily{corev1.IPv6Protocol}}, "spec.ipFamilies"},
		{key: "nomad-import", value: "db", want: "no effect"},
		{key: "nomad-kubelet.io/import", value: "db", want: "no effect"},
		{key: nomadimport.AnnotationTag, value: "db", want: "no effect"},
		{key: AnnotationImport, value: "db", want: "needs Consul"},
	} {
		i, events := nomadImporter()
		from := i.sourceOf(i.begin(), service(map[string]string{c.key: c.value}, c.spec))
		close(events)
		if event := <-events; from != nil || !strings.Contains(event, c.want) || len(event) > 400 {
			t.Errorf("%s: %.20q: got the source %v and the event %q, want %q", c.key, c.value, from, event, c.want)
		}
	}
}

func TestEndpointsOfANamespaceAreBounded(t *testing.T) {
	state := nomadwatch.State{Answered: true}
	for port := range 900 {
		state.Instances = append(state.Instances, nomadwatch.Instance{Address: "192.0.2.1", Port: port + 1})
	}
	from := nomadSource{state: func(nomadimport.Service) nomadwatch.State { return state }}
	i, events := nomadImporter()
	p, got := i.begin(), []int{}
	for _, namespace := range []string{"a", "a", "a", "b"} {
		svc := service(nil, corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}})
		svc.Namespace = namespace
		wanted, _ := from.wanted(p, serviceImport{svc: svc})
		got = append(got, len(wanted))
	}
	if fmt.Sprint(got) != "[900 900 200 900]" || len(events) != 1 {
		t.Errorf("got %v endpoints and %d events", got, len(events))
	}
}

func TestEachDoubtHasOneEvent(t *testing.T) {
	for doubt, want := range map[nomadwatch.Doubt]string{
		nomadwatch.NotRun: "a new name", nomadwatch.Mixed: "cannot be told apart",
		nomadwatch.NoResult: "nomad alloc checks",
	} {
		state := nomadwatch.State{Answered: true, Instances: []nomadwatch.Instance{
			{Job: "c", Address: "192.0.2.1", Port: 1, Doubt: doubt, Tags: []string{"web"}},
			{Job: "b", Address: "192.0.2.1", Port: 2, Doubt: doubt, Tags: []string{"web"}, Health: nomadwatch.Unhealthy},
			{Job: "a", Address: "192.0.2.1", Port: 3, Doubt: doubt},
		}}
		from := nomadSource{state: func(nomadimport.Service) nomadwatch.State { return state }}
		i, events := nomadImporter()
		svc := service(map[string]string{nomadimport.AnnotationTag: "web"},
			corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: 80}}})
		wanted, _ := from.wanted(i.begin(), serviceImport{svc: svc})
		close(events)
		if event := <-events; len(wanted) != 1 || len(events) > 0 || !strings.Contains(event, want) ||
			!strings.Contains(event, `job "b"`) {
			t.Errorf("got %d endpoints, the event %q and %d more, want 1 and only %q",
				len(wanted), event, len(events), want)
		}
	}
}

func TestManyProblemsWaitForLaterPasses(t *testing.T) {
	i, events := nomadImporter()
	for _, want := range []int{eventsPerPass, eventsPerPass + 1, eventsPerPass + 1} {
		p := i.begin()
		for n := range eventsPerPass + 1 {
			p.nomadProblems.add(&corev1.Service{}, fmt.Errorf("problem %d", n))
		}
		if p.nomadProblems.end(); len(events) != want || p.nomadProblems.events.exceeded != (want == eventsPerPass) {
			t.Errorf("got %d events, want %d", len(events), want)
		}
	}
}
