package install

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/kubetest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
)

func TestUninstallRefusesToFreeUntrustedWorkloads(t *testing.T) {
	kube := kubetest.Start(t, netlab.New(t, "api"), "127.0.0.1").Kube
	create := func(path, manifest string) {
		t.Helper()
		body, err := yaml.YAMLToJSONStrict([]byte(manifest))
		if err == nil {
			err = kube.CoreV1().RESTClient().Post().AbsPath(path).SetHeader("Content-Type", "application/json").
				Body(body).Do(t.Context()).Error()
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	spec := func(more string) string { return "{containers: [{name: c, image: i}], " + more + "}" }
	set := func(more string) string {
		return "spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: " + spec(more) + "}}"
	}
	const sandbox, apps, batch = "nomad-kubelet.io/run: sandbox", "/apis/apps/v1", "/apis/batch/v1"
	const owned = ", ownerReferences: [{apiVersion: a/v1, kind: Sandbox, name: agent, uid: u, controller: true}]"
	job := "{template: {spec: " + spec("restartPolicy: Never") + "}}"
	cases := []struct{ labels, api, resource, meta, spec, want string }{
		{sandbox, apps, "deployments", "", set(""), "Deployment w"},
		{sandbox, apps, "statefulsets", "", strings.Replace(set(""), "{", "{replicas: 0, ", 1), "StatefulSet w"},
		{sandbox, apps, "daemonsets", "", set(""), "DaemonSet w"},
		{sandbox, batch, "jobs", "", "spec: " + job, "Job w"},
		{sandbox, batch, "cronjobs", "", "spec: {schedule: '@daily', jobTemplate: {spec: " + job + "}}", "CronJob w"},
		{sandbox, "/api/v1", "pods", owned, "spec: " + spec(""), "Sandbox agent"},
		{sandbox, "/api/v1", "pods", "", "spec: " + spec(""), ""},
		{sandbox, apps, "deployments", "", set("runtimeClassName: nomad-sandbox"), ""},
		{sandbox + ", nomad-kubelet.io/site: other", apps, "deployments", "", set(""), ""},
		{"nomad-kubelet.io/run: always", apps, "deployments", "", set(""), ""},
	}
	if err := checkSandboxes(t.Context(), kube, ""); err != nil {
		t.Fatal(err)
	}
	for i, c := range cases {
		ns := fmt.Sprint("n", i)
		create("/api/v1/namespaces", "metadata: {name: "+ns+", labels: {"+c.labels+"}}")
		create("/api/v1/namespaces/"+ns+"/serviceaccounts", "metadata: {name: default}")
		create(c.api+"/namespaces/"+ns+"/"+c.resource, "metadata: {name: w"+c.meta+"}\n"+c.spec)
		got := fmt.Sprint(checkSandboxes(t.Context(), kube, ""))
		if strings.Contains(got, "namespace "+ns+": "+c.want) != (c.want != "") {
			t.Errorf("%+v: got %s", c, got)
		}
	}

	// An owner has got the class, but what it has made before still creates pods without it.
	const class = "runtimeClassName: nomad-sandbox"
	create("/api/v1/namespaces", "metadata: {name: changed, labels: {"+sandbox+"}}")
	childOf := func(api, resource, spec string) string {
		create(api+"/namespaces/changed/"+resource, "metadata: {name: w}\n"+spec)
		var owner metav1.PartialObjectMetadata
		data, err := kube.CoreV1().RESTClient().Get().AbsPath(api+"/namespaces/changed/"+resource+"/w").
			SetHeader("Accept", "application/json").DoRaw(t.Context())
		if err = cmp.Or(err, yaml.Unmarshal(data, &owner)); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("ownerReferences: [{apiVersion: %s, kind: %s, name: w, uid: %s, controller: true}]",
			owner.APIVersion, owner.Kind, owner.UID)
	}
	refuses := func(want string) {
		t.Helper()
		_, got, _ := strings.Cut(fmt.Sprint(checkSandboxes(t.Context(), kube, "")), "namespace changed: ")
		if got, _, _ = strings.Cut(got, "\n"); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	ofDeployment := childOf(apps, "deployments", set(class))
	create(apps+"/namespaces/changed/replicasets",
		"metadata: {name: past, "+ofDeployment+"}\n"+strings.Replace(set(""), "{", "{replicas: 0, ", 1))
	refuses("")
	create(apps+"/namespaces/changed/replicasets", "metadata: {name: old, "+ofDeployment+"}\n"+set(""))
	refuses("ReplicaSet old")
	ofCronJob := childOf(batch, "cronjobs",
		"spec: {schedule: '@daily', jobTemplate: {spec: {template: {spec: "+spec("restartPolicy: Never, "+class)+"}}}}")
	create(batch+"/namespaces/changed/jobs", "metadata: {name: old, "+ofCronJob+"}\nspec: "+job)
	refuses("Job old")
	childOf(apps, "statefulsets", set(class))
	if _, err := kube.AppsV1().StatefulSets("changed").Patch(t.Context(), "w", types.MergePatchType,
		[]byte(`{"status": {"currentRevision": "a", "updateRevision": "b"}}`), metav1.PatchOptions{}, "status"); err != nil {
		t.Fatal(err)
	}
	refuses("StatefulSet w")
}
