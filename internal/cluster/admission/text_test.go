package admission

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"text/template/parse"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsyntax"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/podtext"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// podAndClaims is all text that the authors of a pod and of its storage choose.
type podAndClaims struct {
	Pod    corev1.Pod
	Claims map[string]translate.Claim
}

// openInputs returns the inputs of a virtual node that allows all that it can.
func openInputs() translate.Inputs {
	return translate.Inputs{Cluster: "c1", Node: translate.NodeProfile{
		Name: "nomad", Network: translate.NetworkBridge, MHzPerCore: 1000, DefaultMemoryMB: 128,
		ClusterDNS: []string{"10.96.0.10"}, ClusterDomain: "cluster.local",
		Runtimes: map[string]translate.Runtime{
			"nomad-vm": {Driver: translate.DriverQemu}, "mock": {Driver: translate.DriverMock},
			translate.SandboxClass: {Driver: translate.DriverDocker, Sandbox: true},
		},
		HostAccess: translate.HostAccess{
			HostPaths: []string{"/"}, ImagePaths: []string{"/"}, Capabilities: []string{"ALL"}, Privileged: true,
			HostNetwork: true, HostPID: true, HostIPC: true, HostPorts: true, Unconfined: true,
		},
	}}
}

// goldenCase reads a pod of package translate.
func goldenCase(t *testing.T, name string) (*podAndClaims, translate.Inputs) {
	t.Helper()
	c, in := &podAndClaims{}, openInputs()
	for file, into := range map[string]any{"pod.yaml": &c.Pod, "inputs.yaml": &in} {
		data, err := os.ReadFile(filepath.Join("../../../translate/testdata", name, file))
		if err == nil {
			err = yaml.UnmarshalStrict(data, into)
		}
		if err != nil && (file == "pod.yaml" || !os.IsNotExist(err)) {
			t.Fatal(err)
		}
	}
	c.Claims, in.Offline = in.Claims, true // a changed name of a Secret must not hide the rest of the pod
	return c, in
}

// jobsOf returns the job of a pod and those of its ephemeral containers, without the rejected ones.
func jobsOf(pod *corev1.Pod, in translate.Inputs) (jobs []*api.Job, err error) {
	result, err := Admit(pod, in)
	if err != nil {
		return nil, err
	}
	jobs, in.Layout = []*api.Job{result.Job}, translate.JobLayout(result.Job.Meta)
	const id = "0b5e0d5c-0000-4000-8000-000000000001"
	for _, c := range pod.Spec.EphemeralContainers {
		debug, err := translate.EphemeralJob(pod, c.Name, &api.Allocation{ID: id, NodeID: id, Job: result.Job}, in)
		if err == nil {
			jobs = append(jobs, debug.Job)
		}
	}
	return jobs, nil
}

var (
	inDriverConfig = regexp.MustCompile(`^\.TaskGroups\.Tasks\.Config\.`)
	inPlacement    = regexp.MustCompile(`^\.(Constraints|Affinities)\.`)
	forPlacement   = regexp.MustCompile(`^\.Pod\.ObjectMeta\.Annotations\[nomad-kubelet.io/(constraints|affinities)\]$`)
)

// expandsX reports whether Nomad would look up x in a string of a job. It evaluates a driver's configuration as HCL and
// a template as that of Go. Each other string counts as one in which it replaces ${x} without an escape.
func expandsX(at, s string) bool {
	switch {
	case !strings.Contains(s, "{x}"):
		return false
	case inDriverConfig.MatchString(at):
		e, problems := hclsyntax.ParseTemplate([]byte(s), "", hcl.InitialPos)
		isX := func(v hcl.Traversal) bool { return v.RootName() == "x" }
		return problems.HasErrors() || slices.ContainsFunc(e.Variables(), isX)
	case strings.HasSuffix(at, ".EmbeddedTmpl"):
		known := map[string]any{}
		for _, name := range []string{"nomadVar", "env", "printf", "index", "toJSON", "base64Decode"} {
			known[name] = true
		}
		_, err := parse.Parse("", s, "", "", known)
		return err != nil
	}
	return strings.Contains(s, "${x}")
}

// eachString calls visit for the keys and strings of a JSON value, with their path.
func eachString(v any, at string, visit func(at, s string)) {
	switch v := v.(type) {
	case string:
		visit(at, v)
	case []any:
		for _, item := range v {
			eachString(item, at, visit)
		}
	case map[string]any:
		for key, item := range v {
			visit(at+".", key)
			eachString(item, at+"."+key, visit)
		}
	}
}

// expansions returns the strings of a job in which Nomad would look up x. from is the pod's field with the text.
func expansions(job *api.Job, from string) (found []string) {
	data, _ := json.Marshal(job)
	var generic any
	if !strings.Contains(string(data), "{x}") || json.Unmarshal(data, &generic) != nil {
		return nil
	}
	eachString(generic, "", func(at, s string) {
		if expandsX(at, s) && !(inPlacement.MatchString(at) && forPlacement.MatchString(from)) {
			found = append(found, fmt.Sprintf("%s = %q", at, s))
		}
	})
	return found
}

// No string of a pod or of its claims reaches a place where Nomad would expand it, in either layout.
func TestNomadExpandsNoText(t *testing.T) {
	files, _ := filepath.Glob("../../../translate/testdata/*/job.json")
	if len(files) == 0 {
		t.Fatal("found no golden jobs")
	}
	for _, file := range files {
		name := filepath.Base(filepath.Dir(file))
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, in := goldenCase(t, name)
			change, accepted := podtext.Present[podAndClaims], 0
			if slices.Contains([]string{"minimal", "claims-csi", "vm-url"}, name) {
				change = podtext.All[podAndClaims]
			}
			for _, text := range []string{"${x}$${x}", "{{x}}%{x}" + podtext.Control} {
				change(c, text, func(from string) {
					for _, in.Node.Agent = range []int{0, translate.OldestAgent} {
						in.Claims = c.Claims
						jobs, _ := jobsOf(&c.Pod, in)
						accepted += len(jobs)
						for _, job := range jobs {
							for _, place := range expansions(job, from) {
								t.Errorf("Nomad expands the text of %s in %s", from, place)
							}
						}
					}
				})
			}
			if accepted == 0 {
				t.Error("all pods were rejected")
			}
		})
	}
}

// An earlier release has accepted such a pod. It keeps its files and its inputs.
func TestRunningPodKeepsItsReferences(t *testing.T) {
	c, in := goldenCase(t, "minimal")
	c.Pod.Spec.DNSConfig = &corev1.PodDNSConfig{Options: []corev1.PodDNSConfigOption{{Name: "a", Value: new("${x}")}}}
	_, err := Admit(&c.Pod, in)
	if !errors.As(err, new(*translate.RejectedError)) || !strings.Contains(err.Error(), "spec.dnsConfig.options") {
		t.Errorf("a new pod gets the error %v", err)
	}
	in.Layout = translate.LayoutInputs
	if result, err := New(&c.Pod, &in.Node).Upkeep(&c.Pod, in); err != nil || len(result.Files.Containers) == 0 {
		t.Errorf("the running pod gets %v, %v", result, err)
	}
}
