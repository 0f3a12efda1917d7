package install

import (
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// servicesBlock returns the code in a section of the page about the services of Nomad jobs.
func servicesBlock(t *testing.T, heading string) string {
	return strings.Join(testbed.Commands(t, "network/nomad-services.md", heading), "\n") + "\n"
}

// followMove runs a section of examples/jobs-to-pods.
func (s *site) followMove(t *testing.T, heading string) {
	t.Helper()
	const page = "../examples/jobs-to-pods/README.md"
	for _, command := range testbed.Commands(t, page, heading) {
		s.run(t, strings.Replace(command, "examples/", s.root+"/examples/", 1))
	}
}

// testNoImports also starts the jobs of the later steps.
func (s *site) testNoImports(t *testing.T) {
	job, err := os.ReadFile(s.chart("prices.nomad.hcl"))
	must(t, err)
	s.sh(t, "nomad job run -detach - <<'END'\n"+strings.NewReplacer(
		"POD_NETWORK", servicesBlock(t, "Jobs in the pod network"), "DNS", servicesBlock(t, "Call a Service from a job"),
	).Replace(string(job))+"END")
	s.sh(t, "kubectl apply -f - <<END\n"+servicesBlock(t, "Import a service")+"END")
	s.followMove(t, "Start")
	s.expect(t, "kubectl -n shop describe service prices", `NomadImport .* podNetwork\.controller\.nomadImports\.shop `)
	if s.options.NoConsul {
		s.expect(t, `for verb in create update delete; do kubectl auth can-i $verb endpointslices \
			--as system:serviceaccount:nomad-kubelet:netbridge-controller || true; done`, "^no\nno\nyes$")
	}
}

// allowImports adds the setting of the page to values.yaml.
func (s *site) allowImports(t *testing.T) {
	_, setting, _ := strings.Cut(servicesBlock(t, "Allow imports"), "controller:")
	s.sh(t, "sed -i '/^podNetwork:$/a\\  controller: {"+strings.TrimSpace(setting)+"}' values.yaml; grep nomadImports values.yaml")
}

// callersEverywhere returns a pod on the regular node, and one on each client. So each instance has a caller beside it.
func (s *site) callersEverywhere(t *testing.T) []string {
	s.awaitPods(t, "shop", "web", "nomad-vnode-1 nomad-vnode-2")
	return append(strings.Split(s.sh(t, "kubectl -n shop get pods -l app=web -o name | sed 's/^/shop /'"), "\n"), desk)
}

func (s *site) testNomadServices(t *testing.T) {
	defer s.sh(t, "nomad job stop -detach -purge prices; kubectl -n shop delete service prices")
	for _, caller := range s.callersEverywhere(t) {
		s.expect(t, call(caller, "prices.shop"), `^desk-\S+\npod-network$`)
	}
}

// testJobsToPods follows the example, while a pod on each machine calls the application.
func (s *site) testJobsToPods(t *testing.T) {
	defer s.followMove(t, "Remove the example")
	callers := s.callersEverywhere(t)
	for _, caller := range callers {
		s.expect(t, call(caller, "front.shop"), "^front is a job, stock is a job$")
	}
	var visits sync.WaitGroup
	defer visits.Wait()
	for _, caller := range callers {
		in := "kubectl exec -n " + caller + " -- "
		defer s.sh(t, in+"touch /tmp/stop")
		visits.Go(func() {
			out, err := s.try(in + `sh -c 'until [ -e /tmp/stop ]; do wget -qO- front.shop 2>&1; sleep 0.1; done >/tmp/answers
				sort /tmp/answers | uniq -c'`)
			t.Logf("%s:\n%s", caller, out)
			if err != nil || !regexp.MustCompile(`^(\s*\d+ front is a (job|pod), stock is a (job|pod)){2,}$`).MatchString(out) {
				t.Errorf("a request of %s has failed, or it has seen no move: %v", caller, err)
			}
		})
		s.expect(t, in+"cat /tmp/answers", "stock is a job")
	}
	s.followMove(t, "Move stock")
	s.expect(t, call(desk, "front.shop"), "^front is a job, stock is a pod$")
	s.followMove(t, "Move front")
	for _, job := range []string{"stock", "front"} {
		s.expect(t, "nomad job allocs -t '{{range .}}{{.ClientStatus}} {{end}}' "+job, "^complete$")
	}
	s.followMove(t, "Finish")
	s.expect(t, call(desk, "front.shop"), "^front is a pod, stock is a pod$")
}

// testImportsAfterUpgrade imports with the token of an earlier release. The callers are those of examples/pod-network.
func (s *site) testImportsAfterUpgrade(t *testing.T) {
	s.followMove(t, "Start")
	s.allowImports(t)
	s.changeStepByStep(t)
	for _, caller := range []string{"default deploy/in-cluster", "default deploy/on-nomad"} {
		s.expect(t, call(caller, "front.shop"), "^front is a job, stock is a job$")
	}
}
