package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// requests runs kubectl in one namespace. In its arguments and in manifests, @ is our prefix.
type requests struct {
	*testing.T
	ns string
}

// try wants a refusal with a text, or success if that is empty.
func (r requests) try(refusal, manifest, command string) {
	r.Helper()
	prefixed := strings.NewReplacer("@", "nomad-kubelet.io/").Replace
	out, err := tryKubectl(r.T, prefixed(manifest), strings.Fields("-n "+r.ns+" "+prefixed(command))...)
	if (err != nil) != (refusal != "") || !strings.Contains(out, prefixed(refusal)) {
		r.Errorf("%s: want the refusal %q, got %v: %s", command, refusal, err, out)
	}
}

// oldWorkloads have slips in all places. No node takes their pods.
const oldWorkloads = `apiVersion: v1
kind: List
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata: {name: web, labels: {velero.io/restore-name: a}, annotations: {@constraints: a}}
  spec:
    selector: {matchLabels: {app: web}}
    template:
      metadata: {labels: {app: web}, annotations: {@sandbox-netwrk: none, @vm-tpm: "true"}}
      spec: {containers: [{name: c, image: a}], nodeSelector: {@nodepool: a}}
- apiVersion: apps/v1
  kind: StatefulSet
  metadata: {name: vm, labels: {velero.io/restore-name: a}, annotations: {@vm-root-volume: root}}
  spec:
    selector: {matchLabels: {app: vm}}
    podManagementPolicy: Parallel
    template:
      metadata: {labels: {app: vm}}
      spec: {containers: [{name: c, image: a}], runtimeClassName: nomad-vm, nodeSelector: {a: b}}
    volumeClaimTemplates:
    - metadata: {name: root, annotations: {@vm-lan: a}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
- apiVersion: batch/v1
  kind: CronJob
  metadata: {name: nightly, labels: {velero.io/restore-name: a}}
  spec:
    schedule: 0 0 1 1 *
    jobTemplate:
      metadata: {labels: {@brust: never}}
      spec: {template: {spec: {containers: [{name: c, image: a}], restartPolicy: Never, nodeSelector: {@nodepool: a}}}}`

// A workload with slips goes on getting pods, and can be changed and repaired. It gets no further slip.
func TestWorkloadsWithSlipsGoOn(t *testing.T) {
	t.Parallel()
	r := requests{t, namespace(t, kube)}
	template := func(annotations string) string {
		return `-p={"spec":{"template":{"metadata":{"annotations":{` + annotations + `}}}}}`
	}
	r.try("", oldWorkloads, "apply -f-")
	r.try("", "", "rollout restart deployment/web")
	r.try("", "", "scale statefulset/vm --replicas=2")
	r.try("", "", "create job now --from=cronjob/nightly")
	eventually(t, time.Minute, "the workloads have their pods", func() error {
		out := kubectl(t, "-n", r.ns, "get", "pods", "-o=name")
		if strings.Count(out, "/web-") != 2 || strings.Count(out, "/vm-") != 2 || !strings.Contains(out, "/now-") {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
	exported := kubectl(t, "-n", r.ns, "get", "cronjob/nightly", "pod/vm-0", "-o=yaml", "--show-managed-fields=false")
	r.try("", strings.ReplaceAll(exported, "resourceVersion:", "#"), "apply -f-")
	r.try("", "", "label deployment/web statefulset/vm cronjob/nightly pod/vm-0 pvc/root-vm-0 a=b")

	r.try("did you mean @burst", "", "label pod/vm-0 @brust=never")
	r.try("move it to spec.template.metadata.annotations", "", "annotate deployment/web @sandbox-network=none")
	r.try("move it to spec.template.metadata.annotations", "", "annotate deployment/web @constraints=b --overwrite")
	r.try("did you mean @constraints", "", "patch deployment/web "+template(`"@constraint":"a"`))
	r.try("it is for a VM", "", "patch deployment/web "+template(`"@vm-screen":"true"`))
	r.try("did you mean @run", "", "label namespace/"+r.ns+" @runs=sandbox")

	r.try("", "", "annotate statefulset/vm @vm-root-volume-")
	r.try("", "", "annotate pods -l app=web @sandbox-netwrk- @vm-tpm-")
	r.try("", "", "patch statefulset/vm "+template(`"@vm-root-volume":"root"`))
	r.try("is a claim that the VM does not use", "", "patch statefulset/vm "+template(`"@vm-root-volume":null`))
	r.try("", "", "delete deployment/web statefulset/vm cronjob/nightly --wait=false")
}

// An annotation of a pod can change only while that has an effect.
func TestFixedAnnotations(t *testing.T) {
	t.Parallel()
	r := requests{t, namespace(t, kube)}
	add := func(name, class, onStop string, opts ...option) {
		create(t, kube, r.ns, pod(name, idle, append(opts, func(p *corev1.Pod) {
			p.Spec.RuntimeClassName, p.Spec.SchedulerName = &class, "none"
			p.Annotations = map[string]string{"nomad-kubelet.io/constraints": "[]"}
			if onStop != "" {
				p.Annotations["nomad-kubelet.io/vm-on-stop"] = onStop
			}
		})...))
	}
	add("box", "nomad-sandbox", "")
	add("gated", "nomad-sandbox", "", func(p *corev1.Pod) { p.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "a"}} })
	add("plain", "nomad-vm", "")
	add("saved", "nomad-vm", "on-request")
	add("booted", "nomad-vm", "")
	r.try("", "", `patch pod/booted --subresource=status -p={"status":{"containerStatuses":[{"name":"c","containerID":"a://b"}]}}`)
	for change, refused := range map[string]bool{
		"box @sandbox-network=none": true, "box @constraints=a": true, "box @constraints-": true,
		"box @separate-files=true": true, "box a=b": false, "box @constraints=[]": false, "gated @sandbox-network=none": false,
		"plain @vm-tpm=true": true, "plain @vm-on-stop=suspend": true, "plain @vm-on-stop=shutdown": false,
		"saved @vm-on-stop=suspend": false, "saved @vm-on-stop-": false, "saved @vm-on-stop=suspended": true,
		"plain @vm-ssh-keys=a": false, "booted @vm-ssh-keys=a": true,
	} {
		r.try(map[bool]string{true: "create the pod again"}[refused], "", "annotate --overwrite --dry-run=server pod "+change)
	}
}
