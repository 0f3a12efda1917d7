package install

import (
	"testing"
)

// asClient precedes a command that uses the Nomad token of the clients.
const asClient = "NOMAD_TOKEN=$(nomad var get -namespace netbridge -item nomad_token nomad/jobs/netbridge) "

// testClientToken uses the token that the installation has put on the clients.
func (s *site) testClientToken(t *testing.T) {
	id := s.sh(t, asClient+"nomad node status -quiet | head -1")
	for _, command := range []string{
		"job status -namespace default", "job inspect -namespace nomad-kubelet nomad-kubelet-agent",
		"node eligibility -enable " + id, "node drain -disable -yes " + id,
	} {
		s.expect(t, "! "+asClient+"nomad "+command, "Permission denied")
	}
}

// testBrokenClient gives client-2 a block for Docker that allows neither our runtime nor kube-proxy's capability.
func (s *site) testBrokenClient(t *testing.T) {
	m := s.Machines()[1]
	node := s.sh(t, "kubectl get nodes -l nomad-kubelet.io/client=client-2 -o jsonpath={..metadata.name}")
	if s.options.NoConsul {
		s.expect(t, "nomad node meta read -node-id $(nomad node status -quiet | head -1)", `netbridge.addresses += 10\.`)
	}
	s.sh(t, "nomad job run -detach "+s.chart("neighbour.nomad.hcl"))
	address := s.expect(t, `nomad alloc status -t '{{.NetworkStatus.Address}}' \
		$(nomad job allocs -t '{{range .}}{{.ID}}{{end}}' neighbour)`, `^10\.\S+$`)
	s.expect(t, call(desk, address), "^neighbour$")
	const running = `kubectl -n shop get pods -l app -o jsonpath='{..uid} {..containerID} {..deletionTimestamp} {..ready}'
		nomad job allocs -t '{{range .}}{{.ID}} {{.DesiredStatus}}{{end}}' neighbour`
	before := s.sh(t, running)
	restartAfter := func(script string) {
		s.shOn(t, m, script)
		must(t, s.Stop(t.Context(), m.Nomad()))
		must(t, s.Start(t.Context(), m.Nomad()))
	}
	state := "kubectl get node " + node + ` -o jsonpath='{.status.conditions[?(@.type=="Ready")].status} ` +
		`{.status.conditions[?(@.type=="nomad-kubelet.io/ClientsReady")].message} {.spec.taints[*].key}'`

	// With another infra_image, Nomad would pull that at its start, and end all pods if it cannot.
	restartAfter(`image=$(grep -h 'infra_image =' /etc/nomad.d/*.hcl)
		printf 'plugin "docker" {\nconfig {\n%s\n}\n}\n' "$image" >/etc/nomad.d/own.hcl`)
	s.shOn(t, m, "docker kill $(docker ps -qf name=kube-proxy)")
	s.expect(t, state, `^True .*client-2 .*allow_runtimes .*own.hcl.* nomad-kubelet.io/unready`)
	s.sh(t, `kubectl run late --image=busybox:1.36 --overrides='{"spec": {"nodeName": "`+node+`",
		"terminationGracePeriodSeconds": 1}}' -- sleep 1d`)
	s.expect(t, "kubectl get pod late -o jsonpath='{.status.phase} {..message}'", "^Pending .*not ready for new pods")
	t.Log(s.expect(t, "! kubectl nomad status",
		`^.*\n +fail (?s:.*)runtime nomad-kubelet +allow_runtimes(?s:.*)fail +pod network +kube-proxy does not answer.*net_admin`+
			`(?s:.*)warn +pods that wait for Nomad +1, of Pod default/late\n.*FailedPlacement: .*not ready for new pods`))
	s.expect(t, call(cache, "web"), bothReplicas)

	restartAfter("rm /etc/nomad.d/own.hcl")
	s.expect(t, call("default late", "desk.office"), "^desk-")
	s.expect(t, state+" | grep -v /unready", "^True no client reports a fault")
	if after := s.sh(t, running); after != before {
		t.Errorf("the pods and jobs have changed from\n%s\nto\n%s", before, after)
	}
	s.sh(t, "kubectl delete pod late --wait=false; nomad job stop -detach -purge neighbour")
}
