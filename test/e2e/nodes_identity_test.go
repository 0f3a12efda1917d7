package e2e

import (
	"crypto/tls"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// foreignNode belongs to another kubelet, although a client could get its name.
const foreignNode = "nomad-vnode-2"

func (f clientNodes) createNode(t *testing.T, name string) {
	t.Helper()
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	_, err := f.kube.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{})
	must(t, err)
}

// downgradeVolume gives a PersistentVolume the node affinity that the first release wrote.
func (f clientNodes) downgradeVolume(t *testing.T, name string) {
	t.Helper()
	volumes := f.kube.CoreV1().PersistentVolumes()
	pv, err := volumes.Get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	must(t, volumes.Delete(t.Context(), name, metav1.DeleteOptions{}))
	_, err = volumes.Patch(t.Context(), name, types.MergePatchType, []byte(`{"metadata":{"finalizers":null}}`),
		metav1.PatchOptions{})
	must(t, err)
	pv.UID, pv.ResourceVersion = "", ""
	pv.Spec.NodeAffinity.Required.NodeSelectorTerms = []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{
			Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{devcluster.VirtualNode},
		}},
	}}
	_, err = volumes.Create(t.Context(), pv, metav1.CreateOptions{})
	must(t, err)
}

func (f clientNodes) testTurnOn(t *testing.T, ns string) {
	f.claim(t, ns)
	old := f.run(t, ns, pod("old", "echo kept >/data/file; "+obedient, mountClaim("data")))
	volume := f.kubectl(t, "-n", ns, "get", "pvc/data", "-o=jsonpath={.spec.volumeName}")
	f.downgradeVolume(t, volume)
	f.createNode(t, foreignNode)
	theirs := create(t, f.kube, ns, pod("theirs", obedient, func(p *corev1.Pod) { p.Spec.NodeName = foreignNode }))

	f.restartWith(t, func(*config.Config) {})
	nodes := f.nodes(t, 3)
	second := nodes["client-2"]
	for key, want := range map[string]string{
		corev1.LabelHostname: second.Name, corev1.LabelTopologyZone: "dc2", corev1.LabelArchStable: "amd64",
		nodelabels.Class: "big", nodelabels.ClientID: f.clientID(t, "client-2"), nodelabels.VirtualNode: "nomad",
		"meta.nomad-kubelet.io/rack": "r7", "meta.nomad-kubelet.io/owner": "",
	} {
		if got := second.Labels[key]; got != want {
			t.Errorf("label %s is %q, want %q", key, got, want)
		}
	}
	f.awaitNode(t, devcluster.VirtualNode, "is retired", tainted(nodelabels.TaintRetired))
	if got := f.kubectl(t, "-n", ns, "exec", "old", "--", "cat", "/data/file"); got != "kept\n" {
		t.Errorf("the old pod reads %q", got)
	}

	// A new pod follows the old claim to the Node of its client.
	next := f.run(t, ns, pod("next", obedient, mountClaim("data")))
	if want := nodes[clientOf(old)].Name; next.Spec.NodeName != want {
		t.Errorf("the pod is on %s, want %s", next.Spec.NodeName, want)
	}
	if got := f.kubectl(t, "-n", ns, "exec", "next", "--", "cat", "/data/file"); got != "kept\n" {
		t.Errorf("the new pod reads %q", got)
	}
	// The namespace of the step before may still have a volume.
	own := `{.items[?(@.spec.claimRef.namespace=="` + ns + `")]`
	if got := f.kubectl(t, "get", "pv", "-o=jsonpath="+own+".metadata.name} "+own+".status.phase}"); got !=
		volume+" Bound" {
		t.Errorf("got the volumes %s, want only %s, which is bound", got, volume)
	}
	await(t, f.kube, old, time.Second, "unchanged", func(p *corev1.Pod) bool {
		return ready(p) && status(p, "c").RestartCount == 0 && p.Spec.NodeName == devcluster.VirtualNode
	})
	await(t, f.kube, theirs, time.Second, "untouched", func(p *corev1.Pod) bool {
		return p.ResourceVersion == theirs.ResourceVersion
	})
	if out, _ := runNomadKubelet(t, "doctor", "--config", f.ConfigFile()); !strings.Contains(out, "another kubelet") {
		t.Errorf("doctor does not report Node %s:\n%s", foreignNode, out)
	}
	remove(t, f.kube, theirs, new(int64(0)))
	f.kubectl(t, "delete", "node", foreignNode)
	f.awaitNode(t, devcluster.VirtualNode, "stays while it has a pod", tainted(nodelabels.TaintRetired))
	remove(t, f.kube, old, nil)
	remove(t, f.kube, next, nil)
	f.kubectl(t, "-n", ns, "delete", "pvc/data")
	f.kubectl(t, "wait", "--for=delete", "pv/"+volume) // the replaced volume still belongs to the provisioner
	f.awaitNode(t, devcluster.VirtualNode, "is deleted", deletedNode)
}

func (f clientNodes) testPermissions(t *testing.T, ns string) {
	nodes := f.nodes(t, 3)
	own, other := nodes["client-1"], nodes["client-2"]
	f.createNode(t, "regular")
	defer f.kubectl(t, "delete", "node", "regular")
	withSecret := func(name string) option {
		f.kubectl(t, "-n", ns, "create", "secret", "generic", name, "--from-literal=KEY=value")
		return func(p *corev1.Pod) {
			p.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{
				SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}},
			}}
		}
	}
	theirs := create(t, f.kube, ns,
		pod("theirs", obedient, withSecret("theirs"), func(p *corev1.Pod) { p.Spec.NodeName = "regular" }))
	defer remove(t, f.kube, theirs, new(int64(0)))
	f.run(t, ns, pod("ours", "echo $KEY; "+obedient, withSecret("ours"), onNode(own)))

	self := []string{"--kubeconfig=" + f.Config().Kubeconfig, "--namespace=" + ns}
	as := func(node string) string { return "--as-group=system:nodes --as=system:node:" + node }
	f.kubectl(t, append(self, strings.Fields(as(own.Name)+" get secret ours")...)...)
	for _, command := range []string{
		"get secret theirs", as(own.Name) + " get secret theirs", as("regular") + " get secret theirs",
		as("nomad-vnode-6") + " get node nomad-vnode-6", "delete node regular", "label node regular a=b",
	} {
		if out, _ := f.tryKubectl(t, append(self, strings.Fields(command)...)...); !strings.Contains(out, "orbidden") {
			t.Errorf("nomad-kubelet may run kubectl %s: %s", command, out)
		}
	}

	// One port answers for each Node, and checks the caller's permission for that Node.
	for _, n := range []*corev1.Node{own, other} {
		got := f.kubectl(t, "get", "--raw=/api/v1/nodes/"+n.Name+"/proxy/stats/summary")
		if !strings.Contains(got, `"nodeName":"`+n.Name+`"`) || strings.Contains(got, `"ours"`) && n != own {
			t.Errorf("the summary of %s is %s", n.Name, got)
		}
	}
	f.kubectl(t, "create", "clusterrole", "one-node", "--verb=get", "--resource=nodes/proxy,nodes/metrics",
		"--resource-name="+own.Name)
	f.kubectl(t, "create", "clusterrolebinding", "one-node", "--clusterrole=one-node", "--serviceaccount="+ns+":default")
	token, err := f.kube.CoreV1().ServiceAccounts(ns).CreateToken(t.Context(), "default",
		&authenticationv1.TokenRequest{}, metav1.CreateOptions{})
	must(t, err)
	f.run(t, ns, pod("beside", "echo beside; "+obedient, onNode(other)))
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	const metricsPath = "metrics.k8s.io/resource-metrics-path"
	for path, want := range map[string]string{
		own.Annotations[metricsPath]: "node_memory_working_set_bytes", other.Annotations[metricsPath]: "Forbidden",
		"/containerLogs/" + ns + "/ours/c": "value", "/containerLogs/" + ns + "/beside/c": "Forbidden",
		"/nodes/" + own.Name + "/containerLogs/" + ns + "/beside/c": "does not exist",
	} {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+f.KubeletAddress()+path, nil)
		must(t, err)
		request.Header.Set("Authorization", "Bearer "+token.Status.Token)
		response, err := client.Do(request)
		must(t, err)
		body, _ := io.ReadAll(response.Body) // a short body fails the check
		if response.Body.Close(); !strings.Contains(string(body), want) {
			t.Errorf("%s: got %q, want %q", path, body, want)
		}
	}
}
