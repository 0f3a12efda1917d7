package e2e

import (
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// wantedKeys returns the names that the warnings in a text tell the user to write.
func wantedKeys(text string) string {
	var names []string
	for _, m := range regexp.MustCompile(`no effect: write nomad-kubelet.io/([a-z-]+)`).FindAllStringSubmatch(text, -1) {
		names = append(names, m[1])
	}
	slices.Sort(names)
	return strings.Join(slices.Compact(names), " ")
}

// kubectl, translate and events name the same labels and annotations, also in a namespace without the webhook.
func TestMissingPrefixes(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	create(t, kube, ns, pod("p", idle, mock, func(p *corev1.Pod) {
		p.Annotations = map[string]string{"vm-root-volume": "root"}
	}))
	claim := newClaim("data", "1Gi")
	claim.Labels = map[string]string{"run": "never"}
	createClaim(t, ns, claim)
	kubectl(t, "-n", ns, "create", "service", "clusterip", "web", "--tcp=80")
	kubectl(t, "-n", ns, "annotate", "service", "web", "consul-export=true")
	if out, err := tryKubectl(t, "", "label", "namespace", ns, "run=sandbox"); err != nil || wantedKeys(out) != "run" {
		t.Errorf("kubectl label: %v: %s", err, out)
	}

	const (
		containers = "containers: [{name: c, image: a}]"
		storage    = "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}"
		template   = "template: {metadata: {labels: {a: b}, annotations: {vm-tpm: 'true'}}, spec: {" + containers
		replicas   = "selector: {matchLabels: {a: b}}, " + template + "}}"
		job        = template + ", restartPolicy: Never}}"
		exempt     = "labels: {run: never}}, spec: {" + storage + "}"
	)
	for _, c := range []struct{ kind, metadata, spec, want string }{
		{"v1 Pod", "annotations: {vm-root-volume: a, constraints: b}, labels: {burst: never}", containers,
			"burst constraints vm-root-volume"},
		{"v1 Pod", "annotations: {nomad-kubelet/sandbox-network: none}", containers, "sandbox-network"},
		{"v1 Pod", "annotations: {vm-size: a, example.org/vm-tpm: b}, labels: {run: never, site: a}", containers, ""},
		{"v1 Pod", "labels: {run: sandbox, burst: never, nomad-kubelet.io/burst: never}", containers, ""},
		{"v1 Pod", "", containers + ", volumes: [{name: e, emptyDir: {}}, " +
			"{name: v, ephemeral: {volumeClaimTemplate: {metadata: {" + exempt + "}}}]", "run"},
		{"apps/v1 Deployment", "", strings.ReplaceAll(replicas, "a: b", "run: never"), "run vm-tpm"},
		{"apps/v1 DaemonSet", "", replicas, "vm-tpm"},
		{"apps/v1 StatefulSet", "", replicas + ", volumeClaimTemplates: [{metadata: {name: v, " + exempt + "}]", "run vm-tpm"},
		{"batch/v1 Job", "", job, "vm-tpm"},
		{"batch/v1 CronJob", "", "schedule: '@daily', jobTemplate: {spec: {" + job + "}}", "vm-tpm"},
		{"v1 PersistentVolumeClaim", "labels: {run: never}", storage, "run"},
		{"v1 Service", "annotations: {consul-port: a}, labels: {run: never}", "ports: [{port: 80}]", "consul-port"},
		{"v1 Namespace", "labels: {run: always, node: a}, annotations: {consul-import: a}", "", "consul-import node run"},
		{"v1 Namespace", "labels: {nomad-kubelet.io/run: always, site: a, network-policies: ignore}", "",
			"network-policies site"},
		{"v1 Namespace", "labels: {run: nightly, site: berlin, burst: enabled}", "", ""},
	} {
		version, kind, _ := strings.Cut(c.kind, " ")
		// `kubectl run never` labels its pod run=never.
		object := fmt.Sprintf("apiVersion: %s\nkind: %s\nmetadata: {name: never, %s}\nspec: {%s}",
			version, kind, c.metadata, c.spec)
		out, err := tryKubectl(t, object, "-n", ns, "create", "--dry-run=server", "--validate=false", "-f", "-")
		if err != nil || wantedKeys(out) != c.want || c.want == "" && strings.Contains(out, "Warning") {
			t.Errorf("%s\nkubectl: want %q, got %v: %s", object, c.want, err, out)
		}
		translate := exec.CommandContext(t.Context(), binDir()+"/nomad-kubelet", "translate", "-f", "-", "-o", "notes")
		translate.Stdin = strings.NewReader(object + "\n---\n{apiVersion: v1, kind: Pod, metadata: {name: other}, spec: {" +
			containers + "}}")
		if out, err := translate.CombinedOutput(); err != nil || wantedKeys(string(out)) != c.want {
			t.Errorf("%s\ntranslate: want %q, got %v: %s", object, c.want, err, out)
		}
	}

	for kind, want := range map[string]string{
		"Pod": "vm-root-volume", "PersistentVolumeClaim": "run", "Namespace": "run", "Service": "consul-export",
	} {
		eventually(t, 40*time.Second, "the event of the "+kind, func() error {
			out := kubectl(t, "-n", ns, "get", "events", "--field-selector=reason=MissingPrefix,involvedObject.kind="+kind)
			if wantedKeys(out) != want {
				return fmt.Errorf("got %q", out)
			}
			return nil
		})
	}
}
