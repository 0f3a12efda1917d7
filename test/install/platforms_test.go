package install

import (
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
)

// TestPlatforms follows docs/install/install.md on an emulation of each platform.
//
//test:lane test-clusters
func TestPlatforms(t *testing.T) {
	release := newRelease(t, "")
	for _, profile := range emulation.Profiles {
		t.Run(profile.Name, func(t *testing.T) { release.on(t, profile).testPlatform(t) })
	}
	t.Run("helm template", func(t *testing.T) { release.on(t, emulation.OpenShift).testHelmTemplate(t) })
	t.Run(emulation.Autopilot.Name, func(t *testing.T) {
		s := release.on(t, emulation.Autopilot)
		const state = nomadState + "; kubectl get namespaces -o name; ls"
		before := "^" + regexp.QuoteMeta(s.sh(t, state)) + "$"
		for _, command := range []string{installCommand + " --no-pod-network", "nomad-kubelet nomad-setup --apply"} {
			s.expect(t, "! "+command, "denies impersonation, as GKE Autopilot does")
		}
		s.expect(t, state, before)
	})
	t.Run("wrong values", func(t *testing.T) { release.on(t, emulation.Hardest).testWrongValues(t) })
	t.Run("nodePerClient", func(t *testing.T) { release.on(t, emulation.Hardest).testNodePerClient(t) })
}

// testPlatform takes the short way, without Consul.
func (s *site) testPlatform(t *testing.T) {
	if s.node = "nomad-vnode-1"; s.platform.Name == "k3s" {
		s.useTunnelToNomad(t)
	}
	// A real cluster has pods, such as those of its DNS. Their addresses show the ranges of the CNI.
	s.sh(t, `kubectl -n kube-system create deployment dns --image=busybox:1.36 -- sleep 1d
		kubectl -n kube-system rollout status deployment/dns --timeout=2m`)
	commands := s.commands(t, "Install")
	s.run(t, commands[:2]...)
	// The API server is on the Nomad client, so the pod network gives it a route to the pods. Then first test without.
	if s.platform.NoRouteToPods {
		s.run(t, commands[2]+" --no-pod-network")
	} else {
		s.deleteRouteToPods(t)
		s.run(t, commands[2]+" --set 'podNetwork="+s.podNetworkValues(t, inKubernetes)+"'")
	}
	s.testLabel(t)
	s.testNodeSurvives(t, s.testWebhookDown)
	if s.platform.NoRouteToPods {
		s.configurePodNetworkWith(t, inKubernetes)
		s.deleteRouteToPods(t)
		s.run(t, installCommand)
	}
	s.expect(t, ownConfig, bothNameServers)
	// The pods are in 10.244.1.0/24. Cilium's default pool also contains the Services and the pod network's own ranges.
	subnets := map[emulation.CNI]string{emulation.Calico: "10.244.0.0/15", emulation.Cilium: "10.128.0.0/9"}
	if want := subnets[s.platform.CNI]; want != "" {
		s.expect(t, "kubectl -n netbridge-records get configmap config -o yaml", `podSubnets\W+`+want)
	}
	// Calico's DaemonSet has no label to avoid virtual nodes.
	out := s.sh(t, "kubectl nomad status")
	if strings.Contains(out, "patch daemonset") != (s.platform.CNI == emulation.Calico) {
		t.Errorf("unexpected advice for DaemonSets:\n%s", out)
	}
}

const (
	ownConfig       = "kubectl -n nomad-kubelet get configmap nomad-kubelet -o yaml"
	bothNameServers = `169\.254\.20\.53\s+- 10\.96\.0\.10`
)

// testHelmTemplate takes the single steps, and applies the chart as Argo CD does.
func (s *site) testHelmTemplate(t *testing.T) {
	s.helmTemplate = true
	s.follow(t, "Install step by step")
	s.expect(t, "! "+installCommand, "not as a Helm release")
	s.testLabel(t)
	s.configurePodNetwork(t)
	s.addPodNetwork(t)
	s.expect(t, ownConfig, bothNameServers)
}

// testNodePerClient turns nodePerClient on with the chart, and uninstalls.
func (s *site) testNodePerClient(t *testing.T) {
	s.follow(t, "Install step by step")
	s.sh(t, "echo '    nodePerClient: true' >>values.yaml")
	s.expect(t, "nomad-kubelet nomad-setup", "it can also read all other jobs")
	s.changeStepByStep(t)
	s.sh(t, `kubectl wait --for=create node/nomad-vnode-1 && kubectl wait --for=condition=Ready node/nomad-vnode-1
		kubectl drain nomad --ignore-daemonsets --force || true; kubectl delete node nomad --ignore-not-found`)
	s.expect(t, "kubectl nomad status --all", `ok +Node nomad-vnode-1`)
	s.expect(t, "kubectl nomad test", `(?s)node nomad-vnode-1.*ok +exec`)
	const canI = "kubectl auth can-i --as system:serviceaccount:nomad-kubelet:nomad-kubelet impersonate users/system:node:"
	s.sh(t, canI+"nomad-vnode-128")
	s.expect(t, "! "+canI+"nomad-vnode-129", "no")
	s.follow(t, "Uninstall")
	s.expect(t, "kubectl get nodes -l type=virtual-kubelet", "No resources")
}

// useTunnelToNomad lets the administrator reach Nomad at a loopback address, which pods cannot use.
func (s *site) useTunnelToNomad(t *testing.T) {
	s.setupFlags = " --pod-nomad-address=" + s.sh(t, "echo $NOMAD_ADDR")
	t.Setenv("NOMAD_ADDR", s.NomadAddress())
}

// testWrongValues takes away each value that nomad-setup has written. status must name the fix.
func (s *site) testWrongValues(t *testing.T) {
	s.follow(t, "Install step by step")
	const noApprover = "approveCertificates=false"
	for _, c := range []struct{ values, want string }{
		{"config.kubelet.addressType=InternalIP", `502.*addressType: Hostname`},
		{noApprover + ",config.kubelet.serverTLSBootstrap=false", `x509.*serverTLSBootstrap: true`},
		{noApprover, `x509.*nobody has approved`},
		{"config.kubelet.signerName=example.com/none", `x509.*example.com/none has not signed`},
		{"config.kubelet.clientCAFile=/etc/nomad-kubelet/nomad/ca.crt", `set config.kubelet.clientCAFile`},
		{"config.kubelet.address=127.0.0.1", `cannot connect to 10\.244\.1\.\d+:10250.*hostNetwork: true`},
		{`'config.nodeLabels.kubernetes\.io/os=linux'`, `fail +taints of Node nomad.*Cilium.*kubectl taint node nomad`},
	} {
		s.sh(t, "kubectl delete csr --all; "+
			"helm upgrade nomad-kubelet chart.tgz -n nomad-kubelet -f values.yaml --set "+c.values)
		s.expect(t, "! kubectl nomad status", "(?s)"+c.want)
	}
	s.expect(t, "! kubectl nomad test --timeout=3s", "untolerated taint")
	s.sh(t, `helm upgrade nomad-kubelet chart.tgz -n nomad-kubelet -f values.yaml --wait
		kubectl -n kube-system wait --for=delete pods --field-selector spec.nodeName=nomad
		kubectl taint node nomad node.cilium.io/agent-not-ready:NoSchedule-
		kubectl nomad status --wait; kubectl nomad test`)

	// Without the chart's quota, the platform admits no pod.
	s.sh(t, `helm upgrade nomad-kubelet chart.tgz -n nomad-kubelet -f values.yaml --set resourceQuota=false
		kubectl -n nomad-kubelet scale deployment nomad-kubelet --replicas=3`)
	s.expect(t, "kubectl -n nomad-kubelet get events", "insufficient quota to match these scopes")
}

const leader = "kubectl -n nomad-kubelet get lease nomad-kubelet -o jsonpath='{.spec.holderIdentity}'"

// testNodeSurvives stops nomad-kubelet, and lets the cloud controller see that the Node is not ready.
func (s *site) testNodeSurvives(t *testing.T, meanwhile func(*testing.T)) {
	if s.platform.Cloud == nil {
		return
	}
	uid := "kubectl get node " + s.node + " -o jsonpath='{.metadata.uid}'"
	before := s.sh(t, uid)
	replicas := s.sh(t, "kubectl -n nomad-kubelet get deployment nomad-kubelet -o jsonpath='{.spec.replicas}'")
	const scale = "kubectl -n nomad-kubelet scale deployment nomad-kubelet --replicas="
	s.sh(t, scale+"0\n"+ownPods("wait pods --for=delete --timeout=1m")+`
		kubectl patch node `+s.node+` --subresource=status \
			-p '{"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}'`)
	// A second lookup shows that the controller has kept the Node after the first.
	lookups, deadline := s.platform.Lookups(s.node), time.Now().Add(30*time.Second)
	for ; s.platform.Lookups(s.node) < lookups+3; time.Sleep(time.Second / 10) {
		if time.Now().After(deadline) {
			t.Fatalf("the cloud controller no longer sees the Node:\n%s", s.sh(t, "kubectl get nodes"))
		}
	}
	s.expect(t, uid, "^"+before+"$")
	meanwhile(t)
	s.sh(t, scale+replicas+"; kubectl nomad status --wait")
}

// testCloudDeletes shows that the cloud controller deletes a Node like that of the first release.
func (s *site) testCloudDeletes(t *testing.T) {
	s.sh(t, `echo '{"apiVersion": "v1", "kind": "Node", "metadata": {"name": "without-id"}}' | kubectl create -f -`)
	s.expect(t, "! kubectl get node without-id", "not found")
}

// testLeaders pauses the API server, and then replaces the leader twice.
func (s *site) testLeaders(t *testing.T) {
	must(t, s.Signal(devcluster.APIServer, syscall.SIGSTOP))
	time.Sleep(7 * time.Second)
	must(t, s.Signal(devcluster.APIServer, syscall.SIGCONT))
	s.sh(t, "kubectl nomad status --wait")
	s.lacks(t, ownPods("logs --tail=-1"), "lost leadership")
	for range 2 {
		old := s.sh(t, leader)
		pod, _, _ := strings.Cut(old, "_")
		// The other replica serves the webhook, so no call may fail.
		s.sh(t, "kubectl -n nomad-kubelet delete --wait=false pod "+pod+"\n"+
			"while kubectl -n nomad-kubelet get pod "+pod+"; do "+newPod+"; sleep 0.2; done")
		s.expect(t, leader+" | grep -v "+old, "_")
		s.expect(t, "kubectl logs deployment/counter --tail=1; kubectl exec deployment/counter -- echo ok", `\d\nok$`)
		s.expect(t, "kubectl get --raw /api/v1/nodes/nomad/proxy/metrics/resource", "pod_memory_working_set_bytes")
		s.sh(t, "kubectl -n nomad-kubelet rollout status deployment/nomad-kubelet --timeout=2m")
	}
}
