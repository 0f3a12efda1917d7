package install

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/programs"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestAcceptance takes the short way of docs/install/install.md, as it is written, on two stock Nomad clients without a
// Consul. It then uses charts that know nothing of Nomad. The clients have jobs of their own, which must never restart.
func TestAcceptance(t *testing.T) { newRelease(t, "").accept(t, false) }

//test:lane test-consul
func TestAcceptanceWithConsul(t *testing.T) { newRelease(t, "").accept(t, true) }

func (s *site) accept(t *testing.T, consul bool) {
	s.startStock(t, consul)
	s.sh(t, "kubectl create namespace shop; helm install office "+s.chart("office")+" -n office --create-namespace")
	s.installTraefik(t)
	for _, app := range []string{"desk", "worker", "report"} {
		s.awaitPods(t, "office", app, "on-prem")
	}
	unharmed := map[string]func(){}
	for _, m := range s.Machines() {
		check := s.runOrdinary(t, "ordinary-"+m.Name, m.Name, ordinaryMB)
		unharmed[m.Name] = sync.OnceFunc(func() { check(t) })
		defer unharmed[m.Name]()
	}
	s.addNodeFirewall(t)
	before := s.inventory(t)

	// The steps after the first do not depend on each other. Later ones delete pods with their logs.
	step := func(name string, f func(*testing.T)) bool {
		return t.Run(name, func(t *testing.T) {
			defer testbed.KeepEvidence(t)
			f(t)
		})
	}
	var patch string
	if !step("install", func(t *testing.T) { patch = s.testShortWay(t) }) {
		return
	}
	step("a DaemonSet that tolerates everything", func(t *testing.T) {
		s.sh(t, patch)
		s.sh(t, "kubectl delete node broken; kubectl delete pods -A --force --field-selector spec.nodeName=broken")
		s.awaitPods(t, "office", "log-agent", "on-prem")
	})
	step("required anti-affinity", func(t *testing.T) {
		s.awaitPods(t, "shop", "web", "nomad-vnode-1 nomad-vnode-2")
		s.expect(t, `kubectl get nodes -o jsonpath='{..labels.nomad-kubelet\.io/client}' | xargs -n1 | sort`,
			"^client-1\nclient-2$")
	})
	step("512 MiB without a limit", func(t *testing.T) {
		s.expect(t, `kubectl -n shop exec deploy/cache -- sh -c 'cat /proc/$(pidof dd)/status' |
			awk '/^VmRSS/ { print int($2 / 1024) }'`, `^51\d$`)
		s.expect(t, "kubectl -n shop get pods -l app=cache -o jsonpath='{..nodeName} {..restartCount}'", `^nomad-vnode-\d 0$`)
	})
	step("the job and the client of a pod", s.testPodList)
	step("a node with a firewall", s.testDaemonSetInProxyImage)
	step("the device of a node", s.testNewDevice)
	step("Services and a NetworkPolicy", s.testServices)
	step("Ingress through a rolling update", s.testIngress)
	step("a LoadBalancer with the policy Local", s.testLoadBalancer)
	step("the token of the clients", s.testClientToken)
	step("a client on which no pod would work", s.testBrokenClient)
	step("status says why pods wait", s.testWaitingPods)
	step("a second run changes nothing", s.testSecondRun)
	step("harmful values", s.testHarmfulValues) // the next step gives the release its values again
	step("no imports from Nomad by default", s.testNoImports)
	step("turn bursting on, with interruptions", func(t *testing.T) {
		s.allowImports(t)
		s.sh(t, `printf '    %s\n' 'limits: {cpu: 2, memory: 4Gi, pods: 20}' \
			'burst: {namespaceSelector: {}, after: 1s, home: {settle: 1s}}' >>values.yaml`)
		s.installWithInterruptions(t, s.commands(t, "Change the configuration")[0])
	})
	step("Nomad jobs and Services find each other", s.testNomadServices)
	step("jobs move to pods", s.testJobsToPods)
	step("a pod bursts and moves back", s.testBurst)
	if consul { // only outside CI, because Nomad needs a minute to miss a client
		unharmed["client-1"]() // the step turns that machine off, which ends its job
		s.sh(t, "nomad job stop -purge ordinary-client-1")
		step("a client is down", s.testClientDown)
	}
	step("uninstall", func(t *testing.T) {
		s.sh(t, "helm uninstall shop -n shop; kubectl label namespace shop nomad-kubelet.io/run-")
		s.addDownNode(t)
		s.expect(t, "kubectl -n nomad-kubelet get pods --field-selector spec.nodeName=broken", "netbridge-agent")
		wantMatches(t, s.follow(t, "Uninstall"), "not Ready: broken")
		s.sh(t, "kubectl delete node broken")
		s.checkLeftovers(t, before)
	})
}

// startStock starts a cluster with 2 CPUs, and a Nomad with two separate clients. All machines have kube-proxy's image.
func (s *site) startStock(t *testing.T, consul bool) {
	s.startStockWith(t, devcluster.Options{Clients: 2, NoConsul: !consul})
}

func (s *site) startStockWith(t *testing.T, o devcluster.Options) {
	s.slot = testbed.Reserve(t)
	o.Burst, o.ExtraNomadHCL = true, `addresses { http = "0.0.0.0" }`
	s.start(t, emulation.Profile{}, o)
	t.Setenv("NOMAD_ADDR", fmt.Sprintf("http://%s:%d", s.slot.Host, s.Ports.NomadHTTP))
	s.sh(t, "kubectl config set-cluster dev --server="+s.OnPremAPIServer())
	for _, m := range s.Machines() {
		if !o.NoConsul { // Nomad reads the file when the page restarts it
			s.shOn(t, m, fmt.Sprintf("cat >/etc/nomad.d/consul.hcl <<END\n"+
				"consul {\n  address = %q\n  token = %q\n  auto_advertise = false\n}\nEND",
				s.ConsulAddress(), os.Getenv("CONSUL_HTTP_TOKEN")))
		}
	}
	archive, version := t.TempDir()+"/image.tar", s.sh(t, `kube-proxy --version | grep -o 'v[0-9.]*'`)
	must(t, tarball.WriteToFile(archive, tag(t, "registry.k8s.io/kube-proxy:"+version), s.kubeProxyImage(t)))
	must(t, s.LoadImages(t.Context(), archive))
}

func (s *site) chart(name string) string { return s.root + "/test/install/testdata/" + name }

func (s *site) installTraefik(t *testing.T) {
	program, err := programs.Store{Dir: testbed.Bin + "/pinned", Out: t.Output()}.Install(t.Context(), "traefik")
	must(t, err)
	image := push(t, "traefik", imageOf(t, map[string]string{"traefik": program}))
	s.sh(t, "helm install traefik "+s.chart("traefik")+" -n traefik --create-namespace --set image="+image)
	s.awaitPods(t, "traefik", "traefik", "on-prem")
}

// awaitPods waits until all pods of an app are ready, and the sorted names of their nodes match a regular expression.
func (s *site) awaitPods(t *testing.T, namespace, app, nodes string) {
	t.Helper()
	s.expect(t, "kubectl get pods -n "+namespace+" -l app="+app+` -o jsonpath='{range .items[*]}{.spec.nodeName}`+
		`{.metadata.deletionTimestamp}/{.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}' |
		sed 's|/True||' | sort | xargs`, "^"+nodes+"$")
}

// testShortWay runs the section "Install". It returns the patch that the plan has for the DaemonSet.
func (s *site) testShortWay(t *testing.T) (patch string) {
	commands := s.commands(t, "Install")
	i := slices.IndexFunc(commands, func(c string) bool { return strings.TrimSpace(c) == installCommand })
	if len(commands) != 5 || i < 0 {
		t.Fatalf("got the commands %q, want five with %q", commands, installCommand)
	}
	commands[4] = strings.Replace(commands[4], "CHART", s.chart("catalog"), 1)
	unharmed := s.fillClient(t)
	s.addDownNode(t)
	s.setUpClient(t, s.Machines()[0])
	if !s.options.NoConsul {
		s.expect(t, "nomad-kubelet install", `uses Consul 1\.14`)
		commands[i] += " --consul-address $CONSUL_HTTP_ADDR"
	}
	s.testFullClient(t, commands[i])

	before := s.revisions(t)
	plan := s.run(t, strings.Replace(commands[i], " --apply", "", 1))
	if after := s.revisions(t); after != before {
		t.Errorf("the plan has changed\n%s\nto\n%s", before, after)
	}
	if patch = regexp.MustCompile(`kubectl .* patch daemonset log-agent .*`).FindString(plan); patch == "" {
		t.Error("the plan lacks the patch of the DaemonSet log-agent")
	}
	if strings.Contains(plan, "cpu_total_compute") || strings.Contains(plan, "set server {") {
		t.Error("the plan has the details of mere advice")
	}
	s.installWithoutSome(t, commands[i])
	s.setUpClient(t, s.Machines()[1])
	s.expect(t, "kubectl get nodes -l nomad-kubelet.io/client=client-2", " Ready ")
	if out := s.installWithNewAgent(t, installCommand); !strings.Contains(out, "calls Service") {
		t.Error("install has not tested a Service")
	}
	s.replaceOurJobs(t)
	unharmed(t)
	s.sh(t, "nomad job stop -detach -purge filler")
	s.run(t, commands[i+1:]...)
	return patch
}

// revisions lists what has a new revision or ID after each change by install.
func (s *site) revisions(t *testing.T) string {
	return s.sh(t, `cat values.yaml || true
		kubectl -n nomad-kubelet get secrets,configmaps,serviceaccounts \
			-o custom-columns=:.metadata.name,:.metadata.resourceVersion
		kubectl -n nomad-kubelet get pods -o 'custom-columns=:.metadata.uid,:.status.containerStatuses[0].containerID'
		nomad namespace list
		for list in acl/policies acl/tokens vars operator/scheduler/configuration; do
			nomad operator api "/v1/$list?namespace=*" </dev/null | grep -o '"ModifyIndex":[0-9]*' | xargs echo $list
		done
		for namespace in nomad-kubelet netbridge; do
			nomad operator api "/v1/jobs?namespace=$namespace" </dev/null | grep -o '"JobModifyIndex":[0-9]*' | xargs
		done`)
}

func (s *site) testSecondRun(t *testing.T) {
	before := s.revisions(t)
	if out := s.run(t, installCommand); !strings.Contains(out, "Nothing to change.") {
		t.Error("the plan is not empty")
	}
	if after := s.revisions(t); after != before {
		t.Errorf("install has changed\n%s\nto\n%s", before, after)
	}
}

// testClientDown runs install while the first client is off. It must test the other one.
func (s *site) testClientDown(t *testing.T) {
	const node = "kubectl get nodes -l nomad-kubelet.io/client=client-1 --no-headers"
	m := s.Machines()[0]
	must(t, m.Stop(t.Context()))
	s.expect(t, node, " NotReady ")
	s.expect(t, "! kubectl nomad status", "fail +Node nomad-vnode")
	if out := s.run(t, installCommand); !strings.Contains(out, "calls Service") {
		t.Error("install has not tested a Service")
	}
	must(t, m.Start(t.Context()))
	s.expect(t, node, " Ready ")
}

// The callers on Nomad and on the regular node.
const cache, desk = "shop deploy/cache", "office deploy/desk"

// call returns a script that sends requests from a pod, and prints the different answers.
func call(caller, host string) string {
	return "kubectl exec -n " + caller + " -- sh -ec 'for i in 1 2 3 4 5 6; do timeout 5 wget -qO- http://" + host +
		"; done' | sort -u"
}

// bothReplicas matches the answers of the Service web.
const bothReplicas = `^\w+ web-\S+\n\w+ web-\S+$`

// testServices calls the Service web on Nomad from both sides, and the Service desk on the regular node from Nomad.
func (s *site) testServices(t *testing.T) {
	s.expect(t, call(cache, "desk.office"), "^desk-")
	s.expect(t, "kubectl -n shop exec deploy/cache -- nslookup kubernetes.default.svc.cluster.local",
		`(?s)169\.254\.20\.53.*10\.96\.0\.1\b`)
	reach := func() {
		s.expect(t, call(cache, "web"), bothReplicas)
		s.expect(t, call(desk, "web.shop"), bothReplicas)
	}
	reach()

	s.sh(t, "helm upgrade shop "+s.chart("catalog")+" -n shop --set networkPolicy=true")
	for _, caller := range []string{cache, desk} {
		s.expect(t, "kubectl exec -n "+caller+` -- sh -c 'for ip; do nc -w 2 $ip 8080 </dev/null 2>&1 & done; wait' sh \
			$(kubectl -n shop get pods -l app=web -o jsonpath='{..podIP}') | grep -c 'timed out'`, "^2$")
	}
	s.sh(t, `kubectl -n shop label pods -l app=cache customer=true
		kubectl -n office label pods -l app=desk customer=true`)
	reach()
}

// testIngress sends requests to Traefik's NodePort, while all pods behind the Ingress are replaced.
func (s *site) testIngress(t *testing.T) {
	client := http.Client{Timeout: testbed.Patient(10 * time.Second), Transport: &http.Transport{}}
	defer client.CloseIdleConnections()
	answers := map[string]int{}
	get := func() error {
		response, err := client.Get(fmt.Sprintf("http://%s:30080", s.slot.Node))
		if err != nil {
			return err
		}
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		if err != nil || response.StatusCode != http.StatusOK {
			return fmt.Errorf("got %s, %q and error %v", response.Status, body, err)
		}
		answers[strings.TrimSpace(string(body))]++
		return nil
	}
	testbed.Eventually(t, 2*time.Minute, "Traefik serves both replicas", func() error {
		if err := get(); err != nil || len(answers) == 2 {
			return err
		}
		return fmt.Errorf("got the answers %v", answers)
	})

	ctx, stop := context.WithCancel(t.Context())
	done := make(chan struct{})
	defer func() { stop(); <-done }()
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
			if err := get(); err != nil {
				t.Errorf("a request at %s has failed: %v", time.Now().Format(time.StampMilli), err)
			}
		}
	}()
	s.sh(t, "helm upgrade shop "+s.chart("catalog")+" -n shop --reuse-values --set edition=second --wait")
	s.awaitPods(t, "shop", "web", "nomad-vnode-1 nomad-vnode-2")
	stop()
	<-done
	t.Log("answers: ", answers)
	if !strings.Contains(fmt.Sprint(answers), "second web-") {
		t.Error("no new pod has answered")
	}
}

// testLoadBalancer calls Traefik from Nomad, at an address that only kube-proxy serves.
func (s *site) testLoadBalancer(t *testing.T) {
	unused := s.Machines()[1].Address.Next().String()
	s.sh(t, `kubectl -n traefik patch service traefik \
			-p '{"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local"}}'
		kubectl -n traefik patch service traefik --subresource=status --type=merge \
			-p '{"status": {"loadBalancer": {"ingress": [{"ip": "`+unused+`", "ipMode": "VIP"}]}}}'`)
	s.expect(t, call(cache, unused), bothReplicas)
}

// testBurst starts a pod that does not fit on the regular node, and then makes room there.
func (s *site) testBurst(t *testing.T) {
	s.sh(t, "kubectl -n office scale deployment worker --replicas=2")
	s.awaitPods(t, "office", "worker", `nomad-vnode-\d on-prem`)
	s.sh(t, "kubectl -n office scale deployment report --replicas=0")
	s.awaitPods(t, "office", "worker", "on-prem on-prem")
}
