package install

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// runOrdinary starts a Nomad job of the user. It returns a test that the job has neither restarted nor moved.
func (s *site) runOrdinary(t *testing.T, name, client string, mb int64) func(*testing.T) {
	s.sh(t, fmt.Sprintf("sed 's/NAME/%s/; s/CLIENT/%s/; s/MEGABYTES/%d/' %s | nomad job run -detach -",
		name, client, mb, s.chart("ordinary.nomad.hcl")))
	state := `nomad job allocs -t '{{range .}}{{.ID}} {{.DesiredStatus}} {{.ClientStatus}}` +
		`{{range .TaskStates}} {{.Restarts}} {{.StartedAt}}{{end}}{{end}}' ` + name
	before := s.expect(t, state, `^\S+ run running 0 `)
	return func(t *testing.T) {
		if after := s.sh(t, state); after != before {
			t.Errorf("job %s has changed from\n%s\nto\n%s", name, before, after)
		}
	}
}

// The memory of each lasting job of the user, and that of our three jobs.
const ordinaryMB, reservedMB = 64, 384

// fillClient leaves client-1 too little room for our jobs. Without the job "extra", they fit exactly.
func (s *site) fillClient(t *testing.T) (unharmed func(*testing.T)) {
	nomad, err := s.NomadClient()
	must(t, err)
	clients, _, err := nomad.Nodes().List(&api.QueryOptions{Params: map[string]string{"resources": "true"}, Filter: `Name == "client-1"`})
	must(t, err)
	s.runOrdinary(t, "extra", "client-1", 16)
	return s.runOrdinary(t, "filler", "client-1", clients[0].NodeResources.Memory.MemoryMB-ordinaryMB-reservedMB)
}

// testFullClient runs a command of install while client-1 is too full, and then makes room.
func (s *site) testFullClient(t *testing.T, command string) {
	s.expect(t, "nomad-kubelet install", `\nNomad: .*\n\n--apply would refuse.*\n.*\n +Client client-1 lacks 16 MB of memory:`+
		`(?s).*DaemonSets that tolerate.*Ports that must.*Our jobs reserve 384 MB.*\nThe pod network\n`)
	s.expect(t, "nomad-kubelet install --allow-preemption", `(?s)can evict.*client-1 lacks 16 MB.*Add --apply`)
	s.expect(t, "nomad-kubelet install --no-oversubscription", `(?s)client-1 lacks 336 MB.*Our jobs reserve 704 MB`)
	s.refuses(t, command, `Client client-1 lacks 16 MB.*\n.*--allow-preemption`)
	s.sh(t, "nomad job stop -detach -purge extra")
	s.expect(t, "nomad-kubelet install", "Add --apply")
}

// refuses runs a command that must fail with a message, and change nothing.
func (s *site) refuses(t *testing.T, command, want string) {
	t.Helper()
	before := s.revisions(t)
	if out, err := s.try(command); err == nil || !regexp.MustCompile(want).MatchString(out) {
		t.Fatalf("%s: got the error %v, want %s:\n%s", command, err, want, out)
	}
	if after := s.revisions(t); after != before {
		t.Fatalf("%s has changed\n%s\nto\n%s", command, before, after)
	}
}

// replaceOurJobs makes Nomad replace the allocations of all our jobs, as an upgrade does.
func (s *site) replaceOurJobs(t *testing.T) {
	s.expect(t, "nomad-kubelet nomad-setup --apply --program-dir=/usr/local/bin/ | grep -c '^- run Nomad job'", "^3$")
	s.expect(t, `nomad alloc status -namespace '*' -t '{{range .}}{{if eq .JobType "system"}}`+
		`{{.JobVersion}} {{.ClientStatus}}{{"\n"}}{{end}}{{end}}' | grep -c '1 running'`, "^6$")
	s.sh(t, "kubectl nomad status --wait")
}

// testHarmfulValues gives install, and then Helm, a virtual node that has lost the keys that install has written.
func (s *site) testHarmfulValues(t *testing.T) {
	const pods = "kubectl -n shop get pods -o jsonpath='{..uid} {..containerID} {..deletionTimestamp} {..ready}'"
	const upgrade = "helm upgrade nomad-kubelet chart.tgz -n nomad-kubelet --wait -f "
	before := s.sh(t, pods)
	for edit, key := range map[string]string{
		"1i replicas: 0": "replicas",
		"s|^podNetwork:|&\\n  fabric: {burstCIDR: 10.90.0.0/16}|":     "podNetwork.fabric.burstCIDR",
		"s|^podNetwork:|&\\n  jobVariables: {state_dir: /var/other}|": "podNetwork.jobVariables.state_dir",
	} {
		s.expect(t, "sed '"+edit+"' values.yaml >bad.yaml; nomad-kubelet install -f bad.yaml", "would refuse.*\n +"+key+" .*\n.*pod shop/")
	}
	s.sh(t, "sed -E '/ (namespace|nodePerClient):/d' values.yaml >pasted.yaml")
	const conflicts = `virtualNodes\[nomad\]\.namespace.*shop/web-.*virtualNodes\[nomad\]\.nodePerClient.*shop/web-`
	s.refuses(t, installCommand+" -f pasted.yaml", `(?s)config.virtualNodes.0.namespace: "kubernetes" -> \(not set\).*`+conflicts)
	s.expect(t, "! "+upgrade+"values.yaml --set podNetwork.enabled=false,podNetwork.consulAddress=", "the pod network is installed")

	s.sh(t, upgrade+"pasted.yaml; kubectl -n nomad-kubelet rollout status deployment/nomad-kubelet")
	s.expect(t, ownPods("get pods -o name")+" | wc -l", "^2$")
	s.expect(t, "! kubectl nomad status", "(?s)"+conflicts+".*Set the key back.* 2 fail")
	s.refuses(t, "nomad-kubelet nomad-setup --apply -f pasted.yaml", "(?s)"+conflicts)
	// A Node whose Lease is not renewed loses its pods after some minutes.
	const renewal = "kubectl -n kube-node-lease get lease nomad-vnode-1 -o jsonpath={.spec.renewTime}"
	s.expect(t, renewal+" | grep -vF "+s.sh(t, renewal), ".")
	s.expect(t, call(cache, "web"), bothReplicas)
	if after := s.sh(t, pods); after != before {
		t.Errorf("the pods have changed from\n%s\nto\n%s", before, after)
	}
}
