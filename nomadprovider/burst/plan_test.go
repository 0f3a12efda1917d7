package burst

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	utilcache "k8s.io/apimachinery/pkg/util/cache"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// planWithoutDocker returns a client whose plans Nomad judges by their size, as if it had Docker and our runtime.
func planWithoutDocker(t *testing.T, nomad *api.Client) *api.Client {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var request api.JobPlanRequest
		if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
			t.Error(err)
			return
		}
		request.Job.Constraints = nil
		for _, task := range request.Job.TaskGroups[0].Tasks {
			task.Driver = translate.DriverMock
		}
		plan, _, err := nomad.Jobs().Plan(request.Job, false, nil)
		if err != nil {
			t.Error(err)
			return
		}
		_ = json.NewEncoder(w).Encode(plan)
	}))
	t.Cleanup(proxy.Close)
	client, err := api.NewClient(&api.Config{Address: proxy.URL})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// The dry run judges and sizes the job that the pod would get, whose layout depends on the agents.
func TestPlanHasRealJob(t *testing.T) {
	nomad := planWithoutDocker(t, nomadtest.Start(t, "client { memory_total_mb = 1000 }").Client)
	c := &controller{
		Options: Options{Nomad: nomad, Cluster: "c1", Log: hclog.NewNullLogger()}, plans: utilcache.NewExpiring(),
	}
	const twoInits = `{containers: [{name: c, image: i}], initContainers: [
  {name: a, image: i, resources: {limits: {memory: 600Mi}}}, {name: b, image: i, resources: {limits: {memory: 600Mi}}}]}`
	const subPath = `{volumes: [{name: v, emptyDir: {}}], containers: [{name: c, image: i,
  env: [{name: A, valueFrom: {configMapKeyRef: {name: m, key: k}}}],
  volumeMounts: [{name: v, mountPath: /v, subPathExpr: $(A)}]}]}`
	for _, tc := range []struct {
		spec  string
		agent int
		want  string
	}{
		{twoInits, translate.InputsAgent, ""},
		{twoInits, translate.InputsAgent - 1, "no_client"},
		{subPath, translate.InputsAgent, ""},
		{subPath, translate.InputsAgent - 1, "unsupported"},
	} {
		pod := &corev1.Pod{}
		pod.Namespace, pod.Name, pod.UID = "ns", "p", "0b5e0d5c-0000-4000-8000-000000000000"
		if err := yaml.UnmarshalStrict([]byte(tc.spec), &pod.Spec); err != nil {
			t.Fatal(err)
		}
		node := &Node{Profile: func() translate.NodeProfile {
			return translate.NodeProfile{
				Name: "nomad", Namespace: "default", Network: translate.NetworkHost, Agent: tc.agent,
			}
		}}
		var got refusal
		if _, r := c.checkNomad(t.Context(), pod, node); r != nil {
			got = *r
		}
		if got.result != tc.want {
			t.Errorf("agent %d, pod %s: got %+v, want %q", tc.agent, tc.spec, got, tc.want)
		}
	}
}
