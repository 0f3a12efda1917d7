package install

import (
	"fmt"
	"strings"
	"testing"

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
}
