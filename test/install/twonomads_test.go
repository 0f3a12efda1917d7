package install

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/emulation"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestReleasesShareNoObject renders everything that the chart has for a site.
func TestReleasesShareNoObject(t *testing.T) {
	need.Programs(t, "../../bin/helm")
	owners := map[string]string{}
	for _, name := range []string{"", "east", "no"} {
		out, err := exec.Command("../../bin/helm", "template", "../../deploy/kubernetes", "-n", "ns"+name,
			"--set-string=config.nomad.address=x,config.site="+name,
			"--set=sizedVolumes=true,monitoring.enabled=true,approveCertificates=true,config.kubelet.serverTLSBootstrap=true",
			`--set-json=config.virtualNodes=[{"name": "node`+name+`", "burst": {"namespaceSelector": {}}, `+
				`"runtimes": {"big": {"driver": "qemu"}}}]`).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if want := strings.TrimSuffix("nomad-vm-"+name, "-") + `\",\"big\"]`; !strings.Contains(string(out), want) {
			t.Errorf("site %q: the policy for names lacks the RuntimeClasses %s", name, want)
		}
		var references []string
		for text := range strings.SplitSeq(string(out), "\n---\n") {
			var o struct {
				Kind     string
				Metadata metav1.ObjectMeta
				RoleRef  struct{ Kind, Name string }
				Spec     struct{ PolicyName string }
			}
			must(t, yaml.Unmarshal([]byte(text), &o))
			id := o.Kind + "/" + o.Metadata.Namespace + "/" + o.Metadata.Name
			if other, taken := owners[id]; taken && o.Kind != "" {
				t.Errorf("the sites %q and %q both have %s", other, name, id)
			}
			if owners[id] = name; o.RoleRef.Name != "" {
				references = append(references, o.RoleRef.Kind+"/"+o.Metadata.Namespace+"/"+o.RoleRef.Name)
			} else if o.Spec.PolicyName != "" {
				references = append(references, "ValidatingAdmissionPolicy//"+o.Spec.PolicyName)
			}
		}
		for _, id := range references {
			if owner, found := owners[id]; !found || owner != name {
				t.Errorf("site %q refers to %s, which is not its own", name, id)
			}
		}
	}
	if len(owners) < 3*40 {
		t.Errorf("found only %d objects", len(owners))
	}
}

// TestTwoNomads adds a second Nomad to an installation, as in docs/scale/several-nomads.md, and loses it.
//
//test:lane test-two-nomads
func TestTwoNomads(t *testing.T) {
	s := newRelease(t, "")
	second := testbed.Up(t, devcluster.Options{
		Clients: 1, NoNomadKubelet: true,
		ExtraNomadHCL: `addresses { http = "0.0.0.0" }`,
	})
	s = s.on(t, emulation.Profile{})
	east := fmt.Sprintf("unset NOMAD_CACERT NOMAD_CLIENT_CERT NOMAD_CLIENT_KEY NOMAD_TLS_SERVER_NAME; "+
		"export NOMAD_ADDR=http://%s:%d NOMAD_TOKEN=$(cat %s); ", s.slot.Host, second.Ports.NomadHTTP,
		second.ManagementTokenFile())
	const release = " -n nomad-kubelet-east -f east.yaml"
	burst := func(file, after string) {
		s.sh(t, "printf '    %s\\n' 'limits: {cpu: 2, memory: 4Gi, pods: 10}' 'unreachableAfter: 3s' "+
			"'burst: {namespaceSelector: {}, after: "+after+"}' >>"+file)
	}
	shop := func(namespace, label, want string) {
		s.sh(t, fmt.Sprintf(`kubectl create namespace %s; kubectl label namespace %[1]s nomad-kubelet.io/run=always %s
			helm install -n %[1]s shop %[3]s/test/install/testdata/shop`, namespace, label, s.root))
		s.expect(t, "kubectl -n "+namespace+" exec db-0 -- cat /data/revisions", "^1$")
		s.expect(t, "kubectl -n "+namespace+" get pod/db-0 pvc/data-db-0 -o jsonpath='{..nodeName} {..storageClassName}'", want)
	}
	s.follow(t, "Install step by step")
	burst("values.yaml", "12s")
	s.changeStepByStep(t)
	shop("first", "", "^nomad nomad-host-volume$")
	const state = `kubectl -n first get pod db-0 -o jsonpath='{..uid} {..containerID} {..ready}'
		kubectl -n first exec db-0 -- cat /data/revisions
		kubectl get nodes,pv,sc,runtimeclasses,csidrivers,clusterroles,mutatingwebhookconfigurations -o name`
	before := "^" + regexp.QuoteMeta(s.sh(t, state)) + "$"

	s.expect(t, east+"! nomad-kubelet nomad-setup --apply --site east -f east.yaml", "add -n nomad-kubelet-east")
	s.expect(t, "! helm upgrade nomad-kubelet chart.tgz -n nomad-kubelet -f values.yaml --set config.site=x", "cannot change")
	setUpEast := "nomad-kubelet nomad-setup --apply --site east --docker-host= --program-dir=" + s.root + "/bin" + release
	s.sh(t, east+setUpEast)
	s.sh(t, "helm install nomad-kubelet chart.tgz --wait"+release)
	burst("east.yaml", "1s")
	s.sh(t, "helm upgrade nomad-kubelet chart.tgz --wait"+release)
	s.lacks(t, "kubectl nomad status --all --wait -n nomad-kubelet-east", "denied")
	s.expect(t, "kubectl nomad test -n nomad-kubelet-east", "node nomad-east")
	shop("second", "nomad-kubelet.io/site=east", "^nomad-east nomad-host-volume-east$")

	s.lacks(t, "kubectl nomad status --all", "east")
	s.lacks(t, "nomad-kubelet uninstall", "nomad-east")
	s.lacks(t, "kubectl nomad volume list -A", "second")
	s.expect(t, "! kubectl nomad volume -n second export data-db-0 --live db.tar", "--site=east")
	s.expect(t, "kubectl nomad volume --site east -n second export data-db-0 --live db.tar; tar -tf db.tar", "revisions")
	for namespace, selector := range map[string]string{"nomad-kubelet": "", "nomad-kubelet-east": "!"} {
		s.expect(t, "! kubectl --as system:serviceaccount:"+namespace+":nomad-kubelet delete pv --dry-run=server -l '"+
			selector+"nomad-kubelet.io/site'", "volumes of another site")
	}
	s.sh(t, "kubectl delete namespace second --wait=false")
	s.expect(t, "kubectl get pv -l nomad-kubelet.io/site=east", "No resources")

	const roaming = "kubectl get pods -l app=roaming -o wide | awk '/ Running / { print $7 }'"
	s.sh(t, "kubectl apply -f "+s.root+"/test/install/testdata/roaming.yaml")
	s.expect(t, roaming, "^nomad-east\nnomad-east$")
	must(t, second.Kill(t.Context(), devcluster.Nomad))
	s.expect(t, roaming, "^nomad\nnomad$")
	const moved = "kubectl get pods --field-selector spec.nodeName=nomad -o jsonpath='{..containerID} {..ready}'"
	running := s.expect(t, moved, "true true$")

	// Remove the release as if its Nomad were gone for good.
	s.sh(t, "helm uninstall nomad-kubelet -n nomad-kubelet-east --wait; kubectl delete nodes -l nomad-kubelet.io/site=east")
	s.expect(t, state, before)
	s.expect(t, "kubectl get pods --field-selector spec.nodeName=nomad-east", "No resources")
	s.expect(t, moved, "^"+running+"$")

	// The site returns, with an empty pool of each kind.
	must(t, second.Start(t.Context(), devcluster.Nomad))
	s.sh(t, `sed -i /burst:/d east.yaml; for each in true false; do
		echo "  - {name: cloud-$each, nodePool: cloud-$each, nodePerClient: $each, namespace: kubernetes," \
			"autoscale: {resources: {cpu: 2, memory: 4Gi}}}"; done >>east.yaml`)
	s.sh(t, east+setUpEast+"; helm install nomad-kubelet chart.tgz --wait"+release)
	s.expect(t, "kubectl nomad status --all --wait -n nomad-kubelet-east", "(?s)on demand.*on demand")
	s.expect(t, east+"nomad-kubelet uninstall --apply"+release, "Checked")
	s.sh(t, "helm uninstall nomad-kubelet -n nomad-kubelet-east --wait")
	s.expect(t, state, before)
	s.expect(t, moved, "^"+running+"$")
	s.sh(t, "kubectl nomad status")
}
