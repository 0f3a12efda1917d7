package config

import (
	"os/exec"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// The chart's placement reaches each Deployment. The DaemonSet must stay on all nodes, and gets only what a pull needs.
func TestPlacementValues(t *testing.T) {
	const helm = "../../bin/helm"
	need.Programs(t, helm)
	out, err := exec.Command(helm, "template", "../../deploy/kubernetes", "--kube-version=1.34.3", "--values", fileWith(t, `
config: {nomad: {address: x}, kubelet: {serverTLSBootstrap: true}, virtualNodes: [{name: a, burst: {home: {}}}]}
approveCertificates: true
monitoring: {enabled: true}
podNetwork: {enabled: true}
nodeSelector: {pool: system, node-role.kubernetes.io/infra: ""}
tolerations: [{key: CriticalAddonsOnly, operator: Exists}]
priorityClassName: own
image: {repository: own, pullPolicy: Always}
imagePullSecrets: [{name: login}]`)).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	workloads := 0
	for text := range strings.SplitSeq(string(out), "\n---\n") {
		var d appsv1.Deployment
		if yaml.Unmarshal([]byte(text), &d) != nil || d.Spec.Template.Spec.Containers == nil {
			continue
		}
		workloads++
		pod := d.Spec.Template.Spec
		_, infra := pod.NodeSelector["node-role.kubernetes.io/infra"]
		for key, has := range map[string]bool{
			"nodeSelector":      pod.NodeSelector["pool"] == "system" && infra,
			"tolerations":       len(pod.Tolerations) == 1 && pod.Tolerations[0].Key == "CriticalAddonsOnly",
			"priorityClassName": pod.PriorityClassName == "own",
		} {
			if has != (d.Kind == "Deployment") {
				t.Errorf("%s %s has the chart's %s: %t", d.Kind, d.Name, key, has)
			}
		}
		for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
			if strings.HasPrefix(c.Image, "own:") && (c.ImagePullPolicy != "Always" || len(pod.ImagePullSecrets) != 1) {
				t.Errorf("%s: got the pull policy %q and the Secrets %v", d.Name, c.ImagePullPolicy, pod.ImagePullSecrets)
			}
		}
	}
	if workloads != 4 {
		t.Errorf("got %d workloads, want 4", workloads)
	}
}
