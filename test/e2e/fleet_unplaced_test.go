package e2e

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func unplaced(p *corev1.Pod) bool {
	return conditionOf(p, translate.ConditionPlaced).Status == corev1.ConditionFalse
}

// testReturnOfFullClient creates a pod while its only client is full and closed. The pod's job then excludes that
// client, but Nomad's first reason does not say so.
func (f fleet) testReturnOfFullClient(t *testing.T, ns string) {
	const client = "client-1"
	f.deploy(t, ns, "many", podsPerClient-1, mock, onClient(client))
	last := f.run(t, ns, pod("last", "", mock, onClient(client)))
	f.awaitReady(t, ns, "many", podsPerClient-1)
	_, err := f.nomad.Nodes().ToggleEligibility(f.clientID(t, client), false, nil)
	must(t, err)
	late := create(t, f.kube, ns, pod("late", "", mock, onClient(client)))
	await(t, f.kube, late, time.Minute, "unplaced", unplaced)
	_, err = f.nomad.Nodes().ToggleEligibility(f.clientID(t, client), true, nil)
	must(t, err)
	remove(t, f.kube, last, nil)
	await(t, f.kube, late, 20*time.Second, "ready", ready)
}
