package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// Two Kubernetes clusters on one Nomad do not change each other's jobs, or jobs that users have registered.
//
//test:lane e2e-quiet
func TestTwoClustersOnOneNomad(t *testing.T) {
	other := newTestCluster(t, func(o *devcluster.Options) {
		o.NomadAddress, o.NomadTokenFile = cluster.NomadAddress(), cluster.ManagementTokenFile()
	})
	ns, otherNS := namespace(t, kube), namespace(t, other.kube)
	mine := create(t, kube, ns, pod("mine", "", mock, restart(corev1.RestartPolicyAlways)))
	mine = await(t, kube, mine, 30*time.Second, "ready", ready)
	theirs := other.runPod(t, otherNS, "theirs", 30*time.Second)

	// A user's job whose ID begins like those of nomad-kubelet.
	id := "k8s-" + cluster.ClusterID() + "x-not-ours"
	job := &api.Job{ID: &id, Name: &id, Type: new("service"), Datacenters: []string{"*"}, TaskGroups: []*api.TaskGroup{{
		Name:  new("g"),
		Tasks: []*api.Task{{Name: "t", Driver: "mock_driver", Config: map[string]any{"run_for": "1h"}}},
	}}}
	if _, _, err := nomad.Jobs().Register(job, nil); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if _, _, err := nomad.Jobs().Deregister(id, true, nil); err != nil {
			t.Error(err)
		}
	}()

	// After a restart, nomad-kubelet checks all jobs.
	for _, c := range []*devcluster.Cluster{cluster, other.Cluster} {
		if err := c.Kill(t.Context(), devcluster.NomadKubelet); err != nil {
			t.Fatal(err)
		}
		if err := c.Start(t.Context(), devcluster.NomadKubelet); err != nil {
			t.Fatal(err)
		}
	}
	// When a new pod has run and is deleted, that check is done.
	again := create(t, kube, ns, pod("again", "", mock))
	again = await(t, kube, again, 30*time.Second, "running", phase(corev1.PodRunning))
	remove(t, kube, again, nil)
	awaitNoJob(t, nomad, jobID(cluster, again), 20*time.Second)
	again = create(t, other.kube, otherNS, pod("again", "", mock))
	again = await(t, other.kube, again, 30*time.Second, "running", phase(corev1.PodRunning))
	remove(t, other.kube, again, nil)
	awaitNoJob(t, nomad, jobID(other.Cluster, again), 20*time.Second)

	for _, id := range []string{id, jobID(cluster, mine), jobID(other.Cluster, theirs)} {
		if j, _, err := nomad.Jobs().Info(id, nil); err != nil || *j.Status != "running" {
			t.Errorf("job %s does not run (error: %v)", id, err)
		}
	}
	// A deleted pod takes only its own job with it.
	remove(t, other.kube, theirs, nil)
	awaitNoJob(t, nomad, jobID(other.Cluster, theirs), 20*time.Second)
	if j, _, err := nomad.Jobs().Info(jobID(cluster, mine), nil); err != nil || *j.Status != "running" {
		t.Errorf("the job of the other cluster does not run (error: %v)", err)
	}
}

// The Nomad policy and the roles in deploy/ allow all that pods require, and nothing else.
func (h *testCluster) testAccessControl(t *testing.T) {
	ns := namespace(t, h.kube)
	if _, err := h.kube.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "conf"}, Data: map[string]string{"k": "v1"},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	p := pod("acl", "cat /conf/k; echo; sleep 3600", restart(corev1.RestartPolicyAlways), func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{configMapVolume("conf")}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "conf", MountPath: "/conf"}}
		p.Spec.InitContainers = []corev1.Container{container("one", "true"), container("two", "true")}
		p.Spec.AutomountServiceAccountToken = new(true)
	})
	p = await(t, h.kube, create(t, h.kube, ns, p), 60*time.Second, "ready", ready)
	eventually(t, 10*time.Second, "the log is complete", func() error {
		data, err := h.kube.CoreV1().Pods(ns).GetLogs(p.Name, &corev1.PodLogOptions{Container: "c"}).DoRaw(t.Context())
		if err == nil && string(data) != "v1\n" {
			err = fmt.Errorf("got %q", data)
		}
		return err
	})
	node, used := summaryOf(t, h.Cluster, p, 30*time.Second)
	if used.Network == nil || *used.CPU.UsageCoreNanoSeconds == 0 ||
		node.CPU == nil || *node.CPU.UsageCoreNanoSeconds == 0 {
		t.Errorf("incomplete statistics: node %+v, pod %+v", node, used)
	}
	remove(t, h.kube, p, nil)
	awaitGone(t, h.kube, p, 20*time.Second)
	awaitNoJob(t, h.nomad, jobID(h.Cluster, p), 20*time.Second)
	h.testLogOverRestart(t, ns)

	wrong := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(wrong, []byte("00000000-0000-0000-0000-000000000000"), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := runNomadKubelet(t, "run", "--config", h.ConfigFile(), "--nomad-token-file", wrong)
	if err == nil || !strings.Contains(out, "deploy/nomad/policy.hcl") {
		t.Errorf("with a wrong token: want an error that names the policy, got %v\n%s", err, out)
	}

	c := h.policyClient(t)
	for action, try := range map[string]func() error{
		"read a Variable of others": func() error {
			_, _, err := c.Variables().Peek("secret/of/others", nil)
			return err
		},
		"write a Variable of others": func() error {
			v := &api.Variable{Path: "secret/of/others", Items: api.VariableItems{"a": "b"}}
			_, _, err := c.Variables().Update(v, nil)
			return err
		},
		"read a Variable of a job that is not a pod": func() error {
			_, _, err := c.Variables().Peek("nomad/jobs/theirs", nil)
			return err
		},
		"list tokens": func() error {
			_, _, err := c.ACLTokens().List(nil)
			return err
		},
		"register a job in the namespace of the agent": func() error {
			task := &api.Task{Name: "t", Driver: "raw_exec", Config: map[string]any{"command": "true"}}
			_, _, err := c.Jobs().Register(&api.Job{
				ID: new("theirs"), Name: new("theirs"), Namespace: new(agentapi.Namespace), Type: new("batch"),
				Datacenters: []string{"*"}, TaskGroups: []*api.TaskGroup{{Name: new("g"), Tasks: []*api.Task{task}}},
			}, nil)
			return err
		},
		"create a namespace": func() error {
			_, err := c.Namespaces().Register(&api.Namespace{Name: "x"}, nil)
			return err
		},
	} {
		if err := try(); !connect.Denied(err) {
			t.Errorf("Nomad did not deny the token to %s (error: %v)", action, err)
		}
	}
}

// policyClient returns a Nomad client with the token of nomad-kubelet.
func (h *testCluster) policyClient(t *testing.T) *api.Client {
	t.Helper()
	token, err := os.ReadFile(h.NomadTokenFile())
	if err != nil {
		t.Fatal(err)
	}
	conf := api.DefaultConfig()
	conf.Address, conf.SecretID = h.NomadAddress(), strings.TrimSpace(string(token))
	client, err := api.NewClient(conf)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// nomad-kubelet exits at once if its configuration is wrong or a connection fails. The error names the fix.
func TestConfigurationErrors(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := func(name, content string) string {
		path := dir + "/" + name
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	unknownKey := file("a.yaml", "virtualNodes:\n- name: x\n  nodepool: y\n")
	badValues := file("b.yaml", "cluster: Not.Good\nvirtualNodes:\n- name: UP\n  network: vxlan\n")
	for name, c := range map[string]struct {
		args []string
		want []string
	}{
		"no such file": {[]string{"--config", dir + "/none"}, []string{"read configuration", "no such file"}},
		"unknown key":  {[]string{"--config", unknownKey}, []string{"nodepool", "unknown field"}},
		"bad value": {[]string{"--config", badValues},
			[]string{"cluster:", "virtualNodes[0].name", "virtualNodes[0].network"}},
		"no API server":  {nil, []string{"--kubeconfig"}},
		"bad kubeconfig": {[]string{"--kubeconfig", dir + "/none"}, []string{"find the API server"}},
		"no token file": {[]string{"--kubeconfig", cluster.KubeconfigFile(), "--nomad-token-file", dir + "/none"},
			[]string{"nomad.tokenFile"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, err := runNomadKubelet(t, append([]string{"run"}, c.args...)...)
			if err == nil {
				t.Fatalf("want an error, got output %q", out)
			}
			for _, want := range c.want {
				if !strings.Contains(out, want) {
					t.Errorf("got %q, want it to contain %q", out, want)
				}
			}
		})
	}
}
