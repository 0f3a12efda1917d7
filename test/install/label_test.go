package install

import "testing"

// newPod prints the kind of node that a new pod of the namespace shop would select.
const newPod = "kubectl -n shop run new --image=x --dry-run=server -o jsonpath='{.spec.nodeSelector.type}'"

// testLabel installs and upgrades a chart that knows nothing of Nomad, although the regular node has room.
func (s *site) testLabel(t *testing.T) {
	const shop = "kubectl -n shop "
	data := s.root + "/test/install/testdata/"
	s.sh(t, "kubectl apply -f "+data+"before-label.yaml; kubectl label namespace shop nomad-kubelet.io/run=always")
	s.sh(t, "helm install -n shop shop "+data+"shop")
	s.expect(t, shop+"exec db-0 -- cat /data/revisions", "^1$")
	s.sh(t, "helm upgrade -n shop shop --wait "+data+"shop")
	s.expect(t, shop+"exec db-0 -- cat /data/revisions", "^1\n2$")
	s.expect(t, shop+"get pods -o jsonpath='{..spec.nodeName}'", "^nomad nomad$")
	s.expect(t, shop+"get pvc -o jsonpath='{..storageClassName}'", "^nomad-host-volume cloud nomad-host-volume$")
	s.expect(t, "kubectl nomad status", `(?s)ok +webhook.*warn +namespace shop.*apply to claim older\n`)
	s.sh(t, "helm uninstall -n shop shop; "+shop+"delete jobs,pvc --all --wait=false; kubectl delete storageclass cloud")
}

// testWebhookDown runs while no replica does.
func (s *site) testWebhookDown(t *testing.T) {
	s.expect(t, "! "+newPod, "failed calling webhook")
	s.expect(t, newPod+" --labels=nomad-kubelet.io/run=never", "^$")
	const label = "kubectl label namespace kube-public nomad-kubelet nomad-kubelet.io/run"
	s.sh(t, label+"=sandbox")
	for _, namespace := range []string{"default", "kube-public", "nomad-kubelet"} {
		s.expect(t, newPod+" -n "+namespace, "^$")
	}
	s.sh(t, label+"-")
}
