package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/dryrun"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// translateInput runs the command translate, and returns its output and its error.
func translateInput(manifest string, args ...string) (string, error) {
	var out strings.Builder
	cmd := dryrun.Command()
	cmd.SetIn(strings.NewReader(manifest))
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	cmd.SetArgs(append([]string{"-f", "-", "-o", "notes"}, args...))
	err := cmd.Execute()
	return out.String(), err
}

// The webhook and translate refuse the same scheduling rules, with the same words.
func TestSchedulingRules(t *testing.T) {
	t.Parallel()
	ns := labelledNamespace(t)
	node, err := kube.CoreV1().Nodes().Get(t.Context(), "nomad", metav1.GetOptions{})
	must(t, err)
	const required = "requiredDuringSchedulingIgnoredDuringExecution"
	for fields, want := range map[string]string{
		"runtimeClassName: nomad-sandbox, nodeSelector: " + toJSON(t, node.Labels): "",

		avoidsVirtualNodes:          `spec.affinity.nodeAffinity: "type NotIn virtual-kubelet" does not match`,
		"nodeSelector: {disk: ssd}": `nodeSelector\[disk\].*or add the label to virtualNodes\[\].labels`,

		"affinity: {nodeAffinity: {" + required + ": {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, " +
			"values: [other]}]}]}}}": `"metadata.name In other" does not match`,
		"affinity: {podAffinity: {" + required + ": [{topologyKey: rack}]}}": "podAffinity: .*lacks the label rack",
		"topologySpreadConstraints: [{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, " +
			"whenUnsatisfiable: DoNotSchedule}]": "lacks the label topology.kubernetes.io/zone.*or set nodePerClient",
	} {
		p := plainPod(t, "p", fields)
		p.APIVersion, p.Kind = "v1", "Pod"
		out, err := translateInput(toJSON(t, p), "--run", "always", "--config", cluster.ConfigFile())
		if (err == nil) != (want == "") || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("translate {%s}: got %v, want %s in:\n%s", fields, err, want, out)
		}
		if want == "" {
			wantVerdict(t, ns, "p", fields, "^map")
		} else {
			wantVerdict(t, ns, "p", fields, "^error: .*"+want+".*nomad-kubelet.io/run=never")
		}
	}
}

// What is accepted, but does not work, gets a warning and an event, and status lists it.
func TestLabelNamesWhatDoesNotWork(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	testbed.MustKubectl(t, cluster, `{apiVersion: v1, kind: Service, metadata: {name: web},
  spec: {selector: {app: web}, ports: [{port: 80}], internalTrafficPolicy: Local}}`, "-n", ns, "create", "-f-")
	kubectl(t, "label", "namespace", ns, "nomad-kubelet.io/node="+secondNode) // it has no memory oversubscription
	labelNamespace(t, ns, "always", pod("p", "true"))
	var p *corev1.Pod
	for _, name := range []string{"first", "second"} {
		p = plainPod(t, name, `affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution:
  [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: web}}}]}}`)
		mock(p)
		p.APIVersion, p.Kind, p.Labels, p.Spec.RestartPolicy = "v1", "Pod", map[string]string{"app": "web"}, "Always"
		out, err := tryKubectl(t, toJSON(t, p), "-n", ns, "create", "-f-")
		for _, want := range []string{"only one replica runs.*set nodePerClient", "OOMKilled above 128 MiB",
			"Service web selects the pod.*podNetwork.enabled", "set internalTrafficPolicy: Cluster"} {
			if err != nil || !regexp.MustCompile("Warning: .*"+want).MatchString(out) {
				t.Errorf("got %v, want the warning %q in:\n%s", err, want, out)
			}
		}
		p, err = kube.CoreV1().Pods(ns).Get(t.Context(), name, metav1.GetOptions{})
		must(t, err)
		await(t, kube, p, time.Minute, "seen by the scheduler", func(p *corev1.Pod) bool { return len(p.Status.Conditions) > 0 })
	}
	awaitEventWith(t, kube, p, "UnschedulableOnNomad", "set nodePerClient")

	status := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad-kubelet"), "status", "--all")
	status.Env = append(os.Environ(), "KUBECONFIG="+cluster.KubeconfigFile(), "PATH="+binDir()+":"+os.Getenv("PATH"))
	out, _ := status.CombinedOutput() // the objects of other tests can make a check fail
	for _, want := range []string{
		`ok +webhook`, `ok +namespace %s`,
		`warn +pods without a Node .*Pod %s/second.*\n.*podAntiAffinity.*\n.*set nodePerClient`,
		`warn +pods with a memory cap .*Pod %s/first`,
		`warn +pods behind a Service .*Pod %s/first.*\n.*\n.*podNetwork.enabled`,
	} {
		if want = strings.ReplaceAll(want, "%s", ns); !regexp.MustCompile(want).Match(out) {
			t.Errorf("want %s in:\n%s", want, out)
		}
	}
}

// translate has a copy of some rules of the API server. Both accept and refuse the same manifests near their limits.
func TestTranslateAgreesWithAPIServer(t *testing.T) {
	t.Parallel()
	ns, long := namespace(t, kube), func(n int) string { return strings.Repeat("a", n) }
	type object struct{ version, kind, rest string }
	podOf := func(meta, spec, container string) object {
		return object{"v1", "Pod", "metadata: {" + meta + "}, spec: {containers: [{image: a, " + container + "}], " + spec + "}"}
	}
	const template = "template: {metadata: {labels: {a: b}}, spec: {restartPolicy: %s, containers: [{name: c, image: a}]}}"
	var objects []object
	for _, name := range []string{"a", "a.b", "A", "a_b", "a-", long(52), long(53), long(63), long(64), long(253), long(254)} {
		meta := "metadata: {name: " + name + "}, "
		selected := meta + "spec: {selector: {matchLabels: {a: b}}, " + fmt.Sprintf(template, "Always") + "}"
		objects = append(objects, podOf("name: "+name, "", "name: c"), podOf("name: p", "", "name: "+name),
			podOf("name: p", "volumes: [{name: "+name+"}]", "name: c"),
			podOf("name: p, labels: {k: "+name+"}", "", "name: c"), podOf("name: p, labels: {"+name+": v}", "", "name: c"),
			object{"v1", "Service", meta + "spec: {clusterIP: None}"},
			object{"apps/v1", "Deployment", selected}, object{"apps/v1", "StatefulSet", selected},
			object{"batch/v1", "CronJob", meta + "spec: {schedule: '@daily', jobTemplate: {spec: {" +
				fmt.Sprintf(template, "Never") + "}}}"})
	}
	for _, fields := range []string{
		"env: [{name: A, value: 1.10}]", "env: [{name: A, value: '1.10'}]", "env: [{name: A, value: yes}]", "args: [0755]",
		"Args: [a]", "securitycontext: {}", "ports: [{containerPort: '80'}]",
		"ports: [{containerPort: 80, name: " + long(15) + "}]", "ports: [{containerPort: 80, name: " + long(16) + "}]",
		"ports: [{containerPort: 80, name: '80'}]", "resources: {limits: {memory: 256MB}}",
		"resources: {requests: {cpu: 1}, limits: {cpu: 1000m}}", "resources: {requests: {cpu: 1001m}, limits: {cpu: 1}}",
	} {
		objects = append(objects, podOf("name: p", "", "name: c, "+fields))
	}
	objects = append(objects, podOf("name: p", "initContainers: [{name: c, image: a}]", "name: c"),
		podOf("name: p", "volumes: [{name: v}, {name: v}]", "name: c"), podOf("name: p", "volumes: [{name: c}]", "name: c"),
		podOf("name: p", "resources: {requests: {memory: 2Gi}, limits: {memory: 1Gi}}", "name: c"))

	refused := 0
	for _, o := range objects {
		manifest, api := "{apiVersion: "+o.version+", kind: "+o.kind+", "+o.rest+"}", "/apis"
		if o.version == "v1" {
			api = "/api"
		}
		want := kube.CoreV1().RESTClient().Post().AbsPath(api, o.version, "namespaces", ns, strings.ToLower(o.kind)+"s").
			SetHeader("Content-Type", "application/yaml").Param("dryRun", "All").Param("fieldValidation", "Strict").
			Body([]byte(manifest)).Do(t.Context()).Error()
		// The command needs a pod. It names the document only if it cannot take it.
		_, got := translateInput("---\n" + manifest + "\n---\n{apiVersion: v1, kind: Pod, spec: {containers: [{name: c}]}}")
		if strings.Contains(fmt.Sprint(got), "document 1") != (want != nil) {
			t.Errorf("%s\ntranslate: %v\nAPI server: %v", manifest, got, want)
		}
		if want != nil {
			refused++
		}
	}
	if refused < len(objects)/4 || refused > len(objects)*3/4 {
		t.Errorf("the API server has refused %d of %d objects", refused, len(objects))
	}
}
