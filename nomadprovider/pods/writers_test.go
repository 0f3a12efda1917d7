package pods

import (
	"encoding/json"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The reservation of an earlier release does not say that its pod is a sandbox. It keeps other writers away all the same.
func TestSandboxOfAnEarlierReleaseWritesAlone(t *testing.T) {
	r := newClaimFixture(t)
	node := r.pods.nodes["n"].(testNode)
	node.profile.Runtimes = map[string]translate.Runtime{"box": {Driver: translate.DriverDocker, Sandbox: true}}
	r.pods.nodes["n"] = node
	x, second := r.withClientX(), r.createWithClaim("second", false, false)
	r.pod(func(p *corev1.Pod) {
		p.Name, p.UID, p.Spec = "first", "first", *second.Spec.DeepCopy()
		p.Spec.RuntimeClassName = new("box")
	})
	r.report("c1")
	r.reservations[0].Holder, _ = json.Marshal(reservation.Holder{UID: "first", Namespace: "ns", Name: "first",
		Uses: []reservation.Use{{Claim: "data", Volume: "nomad.v", Kind: reservation.NomadCSI, Scope: reservation.OneClient}},
	})
	x.connected = true
	r.reloadLedger()
	r.wantHeld(second, "is for one writer and in use by pod ns/first on Nomad client rack-1. A sandbox or a VM pod")
}
