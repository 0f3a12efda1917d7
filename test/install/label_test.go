package install

import "testing"

// newPod prints the kind of node that a new pod of the namespace shop would select. Its limit avoids a warning.
const newPod = "kubectl -n shop run new --image=x --dry-run=server -o jsonpath='{.spec.nodeSelector.type}' " +
	`--overrides='{"spec": {"containers": [{"name": "c", "image": "x", "resources": {"limits": {"memory": "64Mi"}}}]}}'`

// testLabel installs and upgrades a chart that knows nothing of Nomad, although the regular node has room.
func (s *site) testLabel(t *testing.T) {
	const shop = "kubectl -n shop "
	data := s.root + "/test/install/testdata/"
	s.sh(t, "kubectl apply -f "+data+"before-label.yaml; kubectl label namespace shop nomad-kubelet.io/run=always")
	s.sh(t, "helm install -n shop shop "+data+"shop")
	s.expect(t, shop+"exec db-0 -- cat /data/revisions", "^1$")
	s.sh(t, "helm upgrade -n shop shop --wait "+data+"shop")
	s.expect(t, shop+"exec db-0 -- cat /data/revisions", "^1\n2$")
	s.expect(t, shop+"get pods -o jsonpath='{..spec.nodeName}'", "^"+s.node+" "+s.node+"$")
	s.expect(t, shop+"get pvc -o jsonpath='{..storageClassName}'", "^nomad-host-volume cloud nomad-host-volume$")
	s.testVolumeCommand(t)
	s.expect(t, "kubectl nomad status --all", `(?s)warn +namespace shop.*apply to claim older\n.*ok +webhook`)
	s.sh(t, "helm uninstall -n shop shop; "+shop+"delete jobs,pvc --all --wait=false; kubectl delete storageclass cloud")
}

// testVolumeCommand reaches the leader through the chart's Service, with only the chart's roles.
func (s *site) testVolumeCommand(t *testing.T) {
	s.sh(t, `kubectl create clusterrolebinding backup --clusterrole nomad-kubelet-volume-connect --user backup
		kubectl -n shop create rolebinding backup --clusterrole nomad-kubelet-volume-export --user backup
		kubectl config view --flatten --minify | sed 's/^  user:$/&\n    as: backup/' >backup.yaml`)
	const volume = "kubectl nomad volume --kubeconfig backup.yaml -n shop "
	s.expect(t, volume+"export data-db-0 --live db.tar && tar -xOf db.tar ./revisions", "\n1\n2$")
	s.expect(t, "! "+volume+"import data-db-0 db.tar", "may not import")
	s.sh(t, `kubectl delete clusterrolebinding backup
		echo '{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "restored"}, "spec":
			{"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}' | kubectl -n shop create -f -
		kubectl nomad volume -n shop import restored db.tar`)
	s.expect(t, "kubectl nomad volume list -A", `shop +restored .* <none> +ok`)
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
