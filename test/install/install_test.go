package install

import (
	"archive/zip"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/accelerator"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/guide"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// nomadState lists what an installation adds to Nomad.
const nomadState = `nomad namespace list; nomad acl policy list; nomad acl token list
	nomad job status -namespace '*'; nomad var list -namespace '*'`

// TestInstall follows docs/install/gitops.md step by step, on the platform with the hardest settings.
//
//test:lane install-steps
func TestInstall(t *testing.T) {
	s := newRelease(t, "").on(t, emulation.Hardest)
	s.sh(t, "kubectl label namespace default pod-security.kubernetes.io/enforce=privileged")
	step := func(name string, f func(*testing.T)) {
		if !t.Run(name, f) {
			t.FailNow()
		}
	}
	s.sh(t, `echo '{"labels": ["mine=1"], "runtimes": {"mine": {"path": "/bin/true"}}}' >`+s.DockerConfigFile())
	state := nomadState + "; kubectl get nodes,clusterroles,clusterrolebindings,validatingadmissionpolicies -o name" +
		"; kubectl get mutatingwebhookconfigurations -o name" +
		"; kubectl -n nomad-kubelet get secrets,leases,pods -o name; tr -d ' \n' <" + s.DockerConfigFile() +
		"; ls " + s.programDir + " " + s.NomadConfigDir(devcluster.Nomad) + " " + s.CNIConfigDir() + "; " +
		s.networkState()
	before := "^" + regexp.QuoteMeta(s.sh(t, state)) + "$"
	// All commands must ignore a user's Deployment that looks like ours.
	s.sh(t, `kubectl create deployment nomad-kubelet --image=none --replicas=0
		kubectl label deployment nomad-kubelet app.kubernetes.io/name=nomad-kubelet`)
	step("bad input", s.testBadInput)
	step("dry run", func(t *testing.T) {
		s.expect(t, "nomad-kubelet client-setup", "Nothing was changed")
		s.expect(t, "nomad-kubelet nomad-setup", `(?s)fail +driver raw_exec.*gets root.*fail +template nomad_retry`)
		s.expect(t, state, before)
	})
	step("install", s.testInstall)

	unharmed := s.startWorkloads(t)
	step("idle pods", s.testIdle)
	step("least privilege", s.testLeastPrivilege)
	step("labelled namespace", s.testLabel)
	step("approver", s.testApprover)
	step("a cloud deletes a Node without a provider ID", s.testCloudDeletes)
	step("our Node survives", func(t *testing.T) { s.testNodeSurvives(t, s.testWebhookDown) })
	step("leaders", s.testLeaders)
	step("DaemonSets", s.testDaemonSets)
	step("pod network", s.testPodNetwork)
	step("rotate", s.testRotate)
	step("export a Service", s.testExport)
	step("change the configuration", s.testChange)
	step("upgrade", func(t *testing.T) { s.testUpgrade(t, "Upgrade") })
	step("the webhook after the upgrade", func(t *testing.T) { s.expect(t, newPod, "^virtual-kubelet$") })
	step("pods are unharmed", unharmed)
	step("bundle", s.testBundle)
	step("uninstall", func(t *testing.T) {
		s.testUninstall(t)
		must(t, s.StartWireGuard()) // its devices were there before, and the uninstallation has removed them
		s.expect(t, state, before)
	})
	step("install again with interruptions, and uninstall without a drain", func(t *testing.T) {
		commands := s.commands(t, "Install")
		s.run(t, commands[:2]...)
		s.installWithInterruptions(t, commands[2])
		s.testForcedUninstall(t)
		must(t, s.StartWireGuard())
		s.expect(t, state, before)
	})
}

// TestDemo runs the demo in an unpacked release, without Go and without the programs of the checkout.
//
//test:lane default install-demo
func TestDemo(t *testing.T) {
	s := newRelease(t, "")
	var path []string
	for _, dir := range filepath.SplitList(os.Getenv("PATH")) {
		if _, err := os.Stat(dir + "/go"); err != nil && !strings.HasPrefix(dir, s.root) {
			path = append(path, dir)
		}
	}
	t.Setenv("PATH", strings.Join(path, ":"))
	slot := testbed.Reserve(t)
	out := s.sh(t, fmt.Sprintf("./nomad-kubelet dev demo --dir %s --port-base %d", slot.Dir(), slot.PortBase))
	if !strings.Contains(out, "Hello from Nomad") || !strings.Contains(out, "demo-vm is up") {
		t.Errorf("the output lacks the greetings of the containers and the VM:\n%s", out)
	}
	if !strings.Contains(out, "hello-vm -- wget") {
		t.Errorf("the demo has no Services:\n%s", out)
	}
	demo, err := devcluster.Open(slot.Dir())
	must(t, err)
	readme := guide.Read(t, "README.md")
	readme.Steps = append(readme.Steps, guide.Step{
		Command: "kubectl apply -f vm.yaml && kubectl wait -f vm.yaml --for=condition=Ready --timeout=5m", Output: "...",
	})
	readme.Follow(t, demo)
	testbed.KeepEvidence(t)
	s.sh(t, "./nomad-kubelet dev down --dir "+slot.Dir())
}

var from = flag.String("from", "", "Git revision for TestUpgradeFrom")

// TestUpgradeFrom installs the release of an earlier commit, and upgrades it while pods run.
//
//test:lane upgrade-from
func TestUpgradeFrom(t *testing.T) {
	need.That(t, *from != "", "-from, as in make test-upgrade")
	old := t.TempDir()
	const export = `cd ../..; git archive "$1" | tar -xC "$0"; mkdir "$0/bin"; cp bin/helm bin/cyclonedx-gomod "$0/bin"`
	must(t, exec.Command("sh", "-ec", export, old, *from).Run())
	s := newRelease(t, old).on(t, emulation.Profile{})
	s.follow(t, "Install step by step")
	s.sh(t, "echo '    hostAccess: {imagePaths: ["+devcluster.VMImageDir+"]}' >>values.yaml")
	s.configurePodNetwork(t)
	s.addPodNetwork(t)
	unharmed := s.startWorkloads(t)
	s.sh(t, "kubectl apply -f "+s.root+"/examples/vm-persistent -f "+s.root+"/examples/pod-network -f "+
		s.root+"/test/install/testdata/claim.yaml")
	s.sh(t, "kubectl rollout status --timeout=3m sts/vm-persistent sts/diary deploy/in-cluster deploy/on-nomad")
	// Each line of the two files is one start with that volume.
	const data = "kubectl exec vm-persistent-0 -- cat /data/starts; kubectl exec diary-0 -- cat /data/starts"
	const calls = `kubectl exec deploy/in-cluster -- sh /scripts/call on-nomad
		kubectl exec deploy/on-nomad -- sh /scripts/call in-cluster`
	const pods = "kubectl get pods -l 'app in (vm-persistent, diary, on-nomad)' " +
		"-o jsonpath='{..uid} {..podIP} {..containerID} {..restartCount} {..startedAt} {..ready}'"
	s.expect(t, data, `^.+\n.+$`)
	s.expect(t, calls, "(?s)this is on-nomad.*this is in-cluster")
	written := strings.Split(s.sh(t, data), "\n")
	before := "^" + regexp.QuoteMeta(s.sh(t, data+"\n"+calls+"\n"+pods)) + "$"

	s.testUpgrade(t, "Upgrade step by step")
	s.expect(t, "nomad-kubelet nomad-setup --apply >out; grep -c 'can drain and purge' out || true", "^0$")
	s.testClientToken(t)
	unharmed(t)
	s.expect(t, data+"\n"+calls+"\n"+pods, before)
	s.sh(t, "kubectl nomad test")
	s.testLabel(t)
	s.expect(t, "kubectl get node nomad -o jsonpath='{.spec.providerID}'", "^nomad:[^/]+/nodes/nomad$")
	// New pods find the data that the old release has stored.
	s.sh(t, "kubectl delete pod vm-persistent-0 diary-0")
	s.expect(t, data, "^"+regexp.QuoteMeta(written[0])+`\n.+\n`+regexp.QuoteMeta(written[1])+`\n.+$`)
	s.testImportsAfterUpgrade(t)
	s.testWayOutOfCalico(t)
}

// testIdle makes nomad-kubelet reconcile running pods, which must not patch their status. Old API servers drop some
// fields of the status, so the stored status differs from the computed one.
func (s *site) testIdle(t *testing.T) {
	const patches = `kubectl get --raw /metrics |
		awk '/^apiserver_request_total.*resource="pods".*subresource="status".*verb="PATCH"/ { n += $2 } END { print n }'`
	// The real kubelet may patch its own pods meanwhile, so expect repeats the script.
	s.expect(t, "before=$("+patches+`); [ "$before" -gt 0 ]
		for i in 1 2 3; do kubectl annotate --overwrite pods -l app=counter touched=$$-$i >/dev/null; sleep 0.5; done
		echo $(($(`+patches+") - before))", "^0$")
}

// startWorkloads starts pods. It returns a test that none of them has restarted or lost a line of its log.
func (s *site) startWorkloads(t *testing.T) func(*testing.T) {
	s.sh(t, "kubectl apply -f "+s.root+"/test/install/testdata/workloads.yaml")
	s.sh(t, "kubectl rollout status deployment/counter daemonset/wanted --timeout=2m")
	const containers = "kubectl get pods -l app=counter -o jsonpath='{..uid} {..restartCount} {..startedAt} {..ready}'"
	running := "^" + regexp.QuoteMeta(s.sh(t, containers)) + "$"
	return func(t *testing.T) {
		// The lines around a wrong one show whether output is missing or foreign, and since when.
		s.expect(t, `kubectl logs deployment/counter --timestamps >counter.log 2>errors || cat errors
			awk '$2 != NR && wrong++ < 3 { print "line " NR ": " $0 ", after " last } { last = $0 }
				END { print NR }' counter.log`, `^\d\d+$`)
		s.expect(t, containers, running)
	}
}

func (s *site) testBadInput(t *testing.T) {
	for change, fix := range map[string]string{
		"NOMAD_ADDR=https://127.0.0.1:1":                   "NOMAD_ADDR",
		"NOMAD_ADDR=" + s.NomadAddress():                   "cannot reach",
		"NOMAD_TOKEN=":                                     "NOMAD_TOKEN",
		"NOMAD_TOKEN=11111111-2222-3333-4444-555555555555": "NOMAD_TOKEN",
		"NOMAD_CACERT=":                                    "set NOMAD_CACERT",
		"NOMAD_CACERT=$NOMAD_CLIENT_CERT":                  "set NOMAD_CACERT.*global-cli-nomad.pem",
		"NOMAD_TLS_SERVER_NAME=":                           "NOMAD_TLS_SERVER_NAME",
		"NOMAD_CLIENT_CERT= NOMAD_CLIENT_KEY=":             "NOMAD_CLIENT_CERT",
		"KUBECONFIG=/none":                                 "KUBECONFIG",
	} {
		s.expect(t, "! "+change+" nomad-kubelet nomad-setup --apply >/dev/null", "^.*"+fix+".*$") // one line
	}
	own := s.NomadConfigDir(devcluster.Nomad) + "/own.hcl"
	s.expect(t, `echo 'plugin "docker" { config { allow_privileged = true } }' >`+own+"; nomad-kubelet client-setup",
		"WARNING: .*own.hcl(?s:.*)allow_runtimes = ")
	s.expect(t, `echo 'client { options { "docker.auth.config" = "x" } }' >`+own+
		"; ! nomad-kubelet client-setup --apply && rm "+own, "own.hcl has")
	s.expect(t, "! helm install x chart.tgz", "config.nomad.address is missing")
	s.expect(t, "! helm install x chart.tgz --set config.nomad.adress=x", "'adress' not allowed")
	s.expect(t, "! kubectl nomad status", "install the Helm chart")
	for runtime, classes := range map[string]string{`{"driver": "docker"}`: "0", `{"driver": "docker", "sandbox": true}`: "1"} {
		s.expect(t, `helm template chart.tgz --set config.nomad.address=x \
			--set-json 'config.virtualNodes=[{"name": "n", "runtimes": {"nomad-sandbox": `+runtime+`}}]' >rendered.yaml
			grep -c 'handler: nomad-sandbox' rendered.yaml || true`, "^"+classes+"$")
	}
}

func (s *site) testInstall(t *testing.T) {
	begin := time.Now()
	s.follow(t, "Install step by step")
	n := len(strings.Split(strings.Join(s.commands(t, "Install step by step"), "&&"), "&&"))
	if took := time.Since(begin); n > 6 || took > 5*time.Minute {
		t.Errorf("%d commands took %s, want at most 6 commands and 5 minutes", n, took)
	}
	s.expect(t, "nomad-kubelet client-setup", "Nothing to change")
	s.expect(t, "kubectl __complete nomad stat", `(?m)^status\b`)
	s.expect(t, "nomad-kubelet nomad-setup --program-dir= --docker-host=", "Nothing to change")
	s.expect(t, "nomad-kubelet install", "Nothing to change") // it turns nothing on
	s.expect(t, "! nomad-kubelet nomad-setup --apply -f lost.yaml", "helm get values")
	s.expect(t, "! NOMAD_ADDR="+s.NomadAddress()+" nomad-kubelet nomad-setup --apply", "is for another Nomad")
	s.expect(t, "! nomad-kubelet client-setup --remove --apply", "still runs")
	s.expect(t, "kubectl nomad status --all", "(?s)ok +template function_denylist.* 0 unknown")
	s.expect(t, "kubectl nomad status -o json", `(?s)^\{.*"ok".*\}$`)
	s.expect(t, "! NOMAD_TOKEN=$("+readToken+") nomad job status -namespace default", "Permission denied")
	s.expect(t, "! NOMAD_TOKEN=$("+readToken+") nomad-kubelet nomad-setup --apply", "^.*too few permissions.*$")
}

const readToken = "kubectl -n nomad-kubelet get secret nomad-kubelet-nomad -o jsonpath='{.data.token}' | base64 -d"

func (s *site) testDaemonSets(t *testing.T) {
	const pods = "kubectl get pods -l app=everywhere "
	s.expect(t, pods+"--field-selector spec.nodeName=nomad,status.phase=Pending", "UnsupportedByNomad")
	// The DaemonSet has created one pod for each of the two nodes, and no replacements.
	s.expect(t, "kubectl get events -o name --field-selector reason=SuccessfulCreate,involvedObject.name=everywhere | wc -l",
		"^2$")
	patches := regexp.MustCompile(`kubectl .* patch daemonset .*`).FindAllString(s.sh(t, "kubectl nomad status"), -1)
	if len(patches) != 1 || !strings.Contains(patches[0], "special") {
		t.Fatalf("got %q, want one patch that keeps the affinity", patches)
	}
	s.sh(t, patches[0])
	s.expect(t, pods+"-o jsonpath='{..spec.nodeName}'", "^on-prem$")
	s.lacks(t, "kubectl nomad status", "patch daemonset")
}

// testRotate replaces the token, the CA and all certificates, so that nothing old works any more.
func (s *site) testRotate(t *testing.T) {
	processes := ownPods("get pods -o jsonpath='{..containerID}'")
	before := s.sh(t, processes)
	s.createCertificates(t)
	must(t, s.Stop(t.Context(), devcluster.Nomad))
	must(t, s.Start(t.Context(), devcluster.Nomad))
	s.sh(t, ownPods("wait pods --for=condition=Ready=false --timeout=2m"))
	s.expect(t, "! nomad-kubelet uninstall", "add --force")
	s.expect(t, "! kubectl nomad test --timeout=5s -o json 2>/dev/null", `(?s)^\{.*"nomad".*"fail".*NOMAD_CACERT.*\}$`)
	out := s.follow(t, "Rotate the token and the certificates")
	deletions := regexp.MustCompile(`(nomad|consul) acl token delete .+`).FindAllString(out, -1)
	s.expect(t, strings.Join(deletions, "\n")+"\n", `^(.*deleted.*\n?){6}$`)
	s.sh(t, "kubectl -n nomad-kubelet annotate pods --all rotated=true") // the kubelet then updates the files at once
	// This key returns only if netbridge's token works.
	s.expect(t, "nomad node meta apply netbridge=x", "")
	s.expect(t, "nomad node meta read", "netbridge += ready")
	s.sh(t, "kubectl nomad status --wait; kubectl nomad test")
	s.expect(t, processes, "^"+before+"$")
}

// testChange adds a virtual node with another Nomad namespace, and enables VMs and bursting.
func (s *site) testChange(t *testing.T) {
	s.sh(t, `cat >>values.yaml <<END
    hostAccess: {imagePaths: [`+devcluster.VMImageDir+`], imageCache: /unused}
    companionImage: unused
  - name: second
    namespace: second
    hostAccess: {imagePaths: [`+devcluster.VMImageDir+`]}
    taints: [{key: nomad-kubelet.io/provider, value: second, effect: NoSchedule}]
    limits: {cpu: 2, memory: 4Gi, pods: 10}
    burst: {namespaceSelector: {}, after: 1m}
env: [{name: OTEL_EXPORTER_OTLP_HEADERS, value: 'key="a",password=hunter2'}]
END`)
	s.changeStepByStep(t)
	s.expect(t, "kubectl nomad status --all", `(?s)ok +Node second.*ok +permissions for bursting`)
	s.expect(t, "kubectl nomad status", `(?s)warn +virtualNodes.0..companionImage.*warn +\S+hostAccess.imageCache`)
	s.expect(t, ownPods("logs --tail=-1"), `WARN.*has no effect.*companionImage`)
	s.expect(t, "kubectl nomad test --vm-image "+devcluster.VMImageDir+"/demo.img", `(?s)node second.*ok +pod vm is ready`)
	s.expect(t, "! kubectl --as system:serviceaccount:nomad-kubelet:nomad-kubelet label pods -l app=counter a=b",
		"may change only")
}

// testUpgrade builds a second release from the current source, and follows a section. That must turn nothing on.
func (s *site) testUpgrade(t *testing.T, heading string) {
	const features = `cat values.yaml; helm get values nomad-kubelet -n nomad-kubelet; kubectl get nodes -o name
		nomad operator scheduler get-config | grep 'Oversubscription.*false'`
	before := "^" + regexp.QuoteMeta(s.sh(t, features)) + "$"
	s.release(t, s.root, "v0.2.0")
	s.follow(t, heading)
	s.expect(t, features, before)
	s.expect(t, "kubectl get node nomad", `nomad-kubelet\.0\.2\.0`)
	s.expect(t, ownPods("logs --tail=-1"), `connected to agent.*v0\.2\.0`)
}

func (s *site) testBundle(t *testing.T) {
	s.sh(t, "kubectl -n nomad-kubelet annotate deployment nomad-kubelet "+
		`kubectl.kubernetes.io/last-applied-configuration='{"env": "hunter2"}'`)
	s.follow(t, "Report a problem")
	archive, err := zip.OpenReader(s.dir + "/support.zip")
	must(t, err)
	defer archive.Close()
	all := ""
	for _, f := range archive.File {
		data, err := fs.ReadFile(archive, f.Name)
		must(t, err)
		all += string(data)
	}
	for text, want := range map[string]bool{
		"became leader": true, "virtualNodes": true, "counter-": true, "CNI plugins": true,
		"OTEL_EXPORTER_OTLP_HEADERS": true, "netbridge-controller": true,
		"hunter2": false, "PRIVATE KEY": false, s.sh(t, readToken): false,
	} {
		if strings.Contains(all, text) != want {
			t.Errorf("the bundle contains %q: got %t, want %t", text, !want, want)
		}
	}
}

func (s *site) testUninstall(t *testing.T) {
	s.expect(t, "! nomad-kubelet uninstall --apply -n default", "add -n nomad-kubelet")
	s.expect(t, "sed s/second/third/ values.yaml >old.yaml; ! nomad-kubelet uninstall --apply -f old.yaml", "not match")
	s.sh(t, "nomad job run -detach "+s.root+"/test/install/testdata/plain.nomad.hcl")
	s.expect(t, "! nomad-kubelet uninstall", "job plain .* uses the pod network")
	s.sh(t, "nomad job stop -detach -purge plain")
	s.sh(t, `echo '{"apiVersion": "v1", "kind": "Node", "spec": {"providerID": "nomad:a/nodes/former"},
		"metadata": {"name": "former", "labels": {"nomad-kubelet.io/provided-by": "nomad"}}}' | kubectl create -f -`)
	s.expect(t, "! nomad-kubelet uninstall --apply", "kubectl delete node former")
	s.sh(t, "kubectl delete node former")
	s.sh(t, "kubectl label namespace shop --overwrite nomad-kubelet.io/run=sandbox")
	s.sh(t, "kubectl -n shop create deployment untrusted --image=busybox:1.36 --replicas=0")
	s.expect(t, "! nomad-kubelet uninstall --apply --force", `(?s)without gVisor.*namespace shop: .*Deployment`)
	s.sh(t, "kubectl -n shop delete deployment untrusted; kubectl label namespace shop --overwrite nomad-kubelet.io/run=always")
	s.expect(t, "nomad-kubelet uninstall", `(?s)- delete mutatingwebhookconfiguration.*shop then run.*- drain.*Nothing was changed`)
	// This pod gets a replacement on the same node during the drain.
	s.sh(t, `kubectl create deployment stubborn --image=busybox:1.36 --replicas=0 -- sleep 1000
		kubectl patch deployment stubborn -p '{"spec": {"replicas": 1, "template": {"spec": {"nodeName": "nomad",
			"terminationGracePeriodSeconds": 5}}}}'
		kubectl rollout status deployment/stubborn --timeout=2m`)
	// A nomad-kubelet that is killed during its test of KVM leaves the test's job. Only ours must be deleted.
	nomad, err := s.NomadClient()
	must(t, err)
	cluster := s.sh(t, "nomad job status -namespace kubernetes | grep -oPm1 '^k8s-\\K[a-z0-9]+'")
	for _, cluster := range []string{strings.TrimSpace(cluster), "other"} {
		job := api.NewBatchJob(accelerator.JobIDPrefix(cluster)+"left", "left", "global", 50).AddDatacenter("*").
			AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(
				api.NewTask("t", translate.DriverQemu).SetConfig("image_path", "none").Constrain(api.NewConstraint("a", "=", "b"))))
		_, _, err = nomad.Jobs().Register(job, &api.WriteOptions{Namespace: "kubernetes"})
		must(t, err)
	}
	s.expect(t, "nomad-kubelet uninstall | grep -c 'job .*-left'", "^1\n?$")
	s.sh(t, "nomad job stop -detach -purge -namespace kubernetes "+accelerator.JobIDPrefix("other")+"left")
	// Another Kubernetes cluster still needs the agents.
	_, err = nomad.ACLPolicies().Upsert(&api.ACLPolicy{
		Name: "other", Description: "Created by nomad-kubelet nomad-setup", Rules: `node { policy = "read" }`,
	}, nil)
	must(t, err)
	shared := regexp.MustCompile("nomad-kubelet-agent|namespace (nomad-kubelet|kubernetes|second)")
	if out := s.sh(t, "nomad-kubelet uninstall"); shared.MatchString(out) {
		t.Errorf("the plan deletes shared objects:\n%s", out)
	}
	s.sh(t, "nomad acl policy delete other")

	// The Nomad client has a network namespace, a device and firewall rules for each pod.
	allocations := s.sh(t, `kubectl get pods -o jsonpath='{..annotations.`+
		strings.ReplaceAll(translate.AnnotationAllocation, ".", `\.`)+`}' | tr ' ' '|'`)
	leftovers := "{ iptables-save; ls /run/netns /run/nomad-kubelet/*; } | grep -E '" + allocations + "'"
	s.sh(t, leftovers)
	s.follow(t, "Uninstall")
	s.expect(t, "! "+leftovers, "^$")
	s.expect(t, "ip link show master "+s.slot.Bridge, "^$")
}

// testForcedUninstall uninstalls while pods run. It must clean the Kubernetes nodes, and keep foreign Consul services.
func (s *site) testForcedUninstall(t *testing.T) {
	s.sh(t, "kubectl rollout status deployment/counter --timeout=3m")
	s.expect(t, "consul catalog services", "counter--default")
	consul, err := consulapi.NewClient(consulapi.DefaultConfig())
	must(t, err)
	_, err = consul.Catalog().Register(&consulapi.CatalogRegistration{
		Node: "k8s-default", SkipNodeUpdate: true, Service: &consulapi.AgentService{Service: "foreign"},
	}, nil)
	must(t, err)
	if out := s.sh(t, "nomad-kubelet uninstall --apply --force"); strings.Contains(out, "drain Node") ||
		strings.Contains(out, "WARNING") {
		t.Errorf("got a drain or a warning:\n%s", out)
	}
	s.expect(t, "consul catalog services", "^consul\nforeign$")
	_, err = consul.Catalog().Deregister(&consulapi.CatalogDeregistration{Node: "k8s-default"}, nil)
	must(t, err)
	s.follow(t, "Uninstall")
}
