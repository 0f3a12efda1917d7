package install

import (
	"strings"
	"testing"
)

// testWaitingPods creates pods that cannot start, each for another reason. testBrokenClient has one more.
func (s *site) testWaitingPods(t *testing.T) {
	const run = "kubectl run --image=busybox:1.36 --labels=waits=true --override-type=strategic "
	defer s.sh(t, "kubectl delete pods -A -l waits --grace-period=1")
	s.sh(t, run+`-n shop big --overrides='{"spec": {"containers": [{"name": "big", "resources": {"requests": {"cpu": 900}}}]}}'
		`+run+`-n shop api --overrides='{"spec": {"containers": [{"name": "api", "envFrom": [{"secretRef": {"name": "db"}}]}]}}'
		`+run+`intolerant --overrides='{"spec": {"nodeSelector": {"type": "virtual-kubelet"}}}'
		`+run+`pinned --overrides='{"spec": {"nodeName": "nomad-vnode-1",
			"containers": [{"name": "pinned", "resources": {"requests": {"memory": "900Gi"}}}]}}'
		`+run+`-n shop hostile --overrides='{"spec": {"schedulerName": "none"}}'
		kubectl -n shop patch pod hostile --subresource=status -p '{"status": {"conditions":
			[{"type": "PodScheduled", "status": "False", "reason": "Forged", "message": "\u001b[2J\n  ok  forged"}]}}'`)
	reasons := strings.Join([]string{
		`Pod default/pinned.*\n.*OutOfmemory: .*without enough memory`,
		`Pod shop/api.*\n.*CreateContainerConfigError: .*db`,
		`Pod default/intolerant.*\n.*untolerated taint`,
		`Pod shop/big.*\n.*Insufficient cpu`,
		`Pod shop/hostile.*\n.*Forged: \\(x|u00)1b\[2J\\n`,
	}, "(?s:.*)")
	out := s.expect(t, "kubectl nomad status", `^.*\n +warn (?s:.*)`+reasons+`(?s:.*)checks that are ok`)
	if t.Log(out); strings.Contains(out, "\n  ok ") {
		t.Error("status shows a check that is ok")
	}
	s.expect(t, "kubectl nomad status -o json", `"result": "ok"(?s:.*)`+reasons)

	// This user may list no pod, and so cannot find one for doctor.
	defer s.sh(t, "kubectl delete clusterrole,clusterrolebinding visitor; rm visitor.yaml")
	s.sh(t, `kubectl create clusterrole visitor --verb=get,list --resource=deployments,configmaps,namespaces,nodes,nodes/proxy
		kubectl create clusterrolebinding visitor --clusterrole=visitor --user=visitor
		kubectl config view --flatten --minify | sed 's/^  user:$/&\n    as: visitor/' >visitor.yaml`)
	t.Log(s.expect(t, "! kubectl nomad status --all --kubeconfig visitor.yaml",
		`(?s)fail +doctor .*cannot list resource "pods".*ok +Deployment.*ok +Node nomad-vnode-2`))
}
