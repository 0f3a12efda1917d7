package install

import (
	"flag"
	"fmt"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

var rolls = flag.Int("rolls", 2, "in TestSharing, how often the database is replaced")

// TestSharing runs pods on three unequal clients, which service jobs and a queue of batch jobs keep full. Only client-2
// has gVisor, and only client-3 has qemu.
//
//test:lane install-sharing
func TestSharing(t *testing.T) {
	s := newRelease(t, "")
	s.startStockWith(t, devcluster.Options{Clients: 3, NoConsul: true, VMImage: true})
	s.loadDemoDisk(t)
	const noQemu = "rm /usr/bin/qemu-system-x86_64"
	for i, m := range s.Machines() {
		s.shOn(t, m, fmt.Sprintf("printf 'client {\nmemory_total_mb = %d\ncpu_total_compute = %d\n}\n' >/etc/nomad.d/size.hcl\n",
			1950+330*i, 3000+995*i)+[]string{noQemu, noQemu + "; cp " + testbed.Bin + "/runsc /usr/local/bin", ""}[i])
		defer s.runOrdinary(t, "service-"+m.Name, m.Name, 200)(t)
	}
	s.sh(t, "kubectl create namespace shop")
	s.run(t, s.commands(t, "Install")[:4]...)
	defer testbed.KeepEvidence(t)
	defer func() { t.Log(s.try("kubectl -n shop get pods,events -o wide | cut -c-250")) }()
	s.sh(t, "kubectl -n shop apply -f "+s.chart("sharing.yaml"))
	s.awaitPods(t, "shop", "spare", "nomad-vnode-1 nomad-vnode-2 nomad-vnode-3")
	s.awaitPods(t, "shop", "db", `nomad-vnode-\d`)
	s.expect(t, "kubectl -n shop get job sandboxes", " 3/3 ")

	s.sh(t, "nomad job run -detach "+s.chart("queue.nomad.hcl"))
	s.expect(t, "nomad eval list -job queue -status blocked", "queued-allocs")
	s.expect(t, "kubectl get nodes -l type=virtual-kubelet -o jsonpath={..allocatable.pods}", "^[0-5] [0-5] [0-5]$")
	s.sh(t, "kubectl -n shop scale deployment web --replicas=14")
	s.expect(t, "kubectl -n shop get pods -l app=web -o jsonpath={..message}", "Too many pods")

	for i := range *rolls {
		s.sh(t, "kubectl -n shop rollout restart statefulset db")
		s.expect(t, "kubectl -n shop exec db-0 -- grep -c . /data/starts", fmt.Sprintf("^%d$", i+2))
		s.awaitPods(t, "shop", "db", `nomad-vnode-\d`)
		if out := s.sh(t, "kubectl -n shop get events --field-selector involvedObject.name=db-0"); strings.Contains(out, "enough memory") {
			t.Fatalf("the database has had to wait for room:\n%s", out)
		}
	}

	for name, spec := range map[string]string{
		"urgent":  `nodeSelector: {nomad-kubelet.io/client: client-1}, containers: [{image: "busybox:1.36", args: [sleep, 1d]`,
		"sandbox": `runtimeClassName: nomad-sandbox, containers: [{image: "busybox:1.36", args: [sleep, 1d]`,
		"vm":      `runtimeClassName: nomad-vm, containers: [{image: "example.com/disk:1"`,
	} {
		s.sh(t, `echo 'apiVersion: v1
kind: Pod
metadata: {name: `+name+`}
spec: {priorityClassName: important, terminationGracePeriodSeconds: 1, `+spec+`, name: c,
  resources: {requests: {memory: 250Mi}}}]}' | kubectl -n shop create -f -`)
	}
	s.expect(t, "kubectl -n shop exec urgent -- echo runs", "runs")
	s.expect(t, "kubectl -n shop exec sandbox -- dmesg", "gVisor")
	s.expect(t, "kubectl -n shop logs vm", "is up")
	s.lacks(t, "kubectl -n shop get events --field-selector reason=Preempted -o jsonpath={..involvedObject.name}", "db-0")

	s.expect(t, "nomad eval list -job queue -status blocked", "queued-allocs")
	s.expect(t, "nomad job allocs -t '{{range .}}{{println .DesiredStatus}}{{end}}' queue | sort -u | xargs", "^run$")
	s.expect(t, "kubectl -n shop exec db-0 -- grep -c . /data/starts", fmt.Sprintf("^%d$", *rolls+1))

	// The waiting pods take the room of the queue, wherever they have waited.
	s.sh(t, "kubectl -n shop delete deployment/spare pod/vm; nomad job stop -detach queue")
	s.expect(t, "kubectl -n shop get deployment web", " 14/14 ")
	s.expect(t, "kubectl -n shop get pods --field-selector status.phase=Failed", "No resources")
	created := s.sh(t, "kubectl -n shop get events --field-selector reason=Scheduled -o jsonpath={..involvedObject.name}")
	if n := strings.Count(created, "web-"); n > 3*14 {
		t.Errorf("14 replicas have taken %d pods", n)
	}
}
