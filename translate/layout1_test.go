package translate

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func firstLayoutInputs() Inputs {
	in := testInputs()
	in.Layout = LayoutVersion
	return in
}

// A caller that sets no layout gets the first.
func TestGoldenFirstLayout(t *testing.T) {
	for _, name := range []string{"init", "missing", "never-two", "pull-secret", "web"} {
		pod, in := readCase(t, "testdata/"+name)
		in.Layout = 0
		compareGoldens(t, "testdata/"+name+"/layout1-", render(t, pod, in))
	}
	pod, in := readCase(t, "testdata/debug")
	in.Layout = 0
	res, err := EphemeralJob(pod, "debugger", runningAs("web"), in)
	compareGoldens(t, "testdata/debug/layout1-ephemeral-debugger-", renderResult(t, res, err))
}

func TestRenderings(t *testing.T) {
	run, env := segment{attribute: hostIPAttribute}, segment{env: `A"B`}
	for _, c := range []struct {
		in                      text
		plain, config, template string
	}{
		{literal("a"), "a", "a", `"a"`},
		{literal("${a}"), "-", "$${a}", `"${a}"`},
		{literal("$${a} %{b"), "-", "$$${a} %%{b", `"$${a} %{b"`},
		{text{{lit: "$"}, {lit: "{a}"}}, "-", "$${a}", `printf "%s%s" "$" "{a}"`},
		{text{{lit: "x="}, run}, "x=${attr.unique.network.ip-address}", "x=${attr.unique.network.ip-address}",
			`printf "%s%s" "x=" (env "attr.unique.network.ip-address")`},
		{text{{lit: "$"}, run}, "-", `${"$"}${attr.unique.network.ip-address}`,
			`printf "%s%s" "$" (env "attr.unique.network.ip-address")`},
		{text{env}, "-", `${env["A\"B"]}`, `""`},
		{nil, "", "", `""`},
	} {
		plain, ok := c.in.plainEnv()
		if !ok {
			plain = "-"
		}
		if plain != c.plain || c.in.config() != c.config || c.in.template() != c.template {
			t.Errorf("%v: plain %q, config %q, template %q", c.in, plain, c.in.config(), c.in.template())
		}
	}
}

// Only the runtime knows the pod's address, so the job contains a placeholder.
func TestFirstLayoutPodAddress(t *testing.T) {
	task := mustTask(t, podWith(func(_ *corev1.Pod, c *corev1.Container) {
		c.Env = []corev1.EnvVar{
			{Name: "IP", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "status.podIP"}}},
			{Name: "URL", Value: "http://$(IP)"},
		}
		c.Args = []string{"$(URL)"}
	}), firstLayoutInputs())
	if got := task.Config["args"].([]string)[0]; got != "http://"+runtimespec.PodAddress || task.Env["URL"] != got {
		t.Errorf("argument %q, variable %q", got, task.Env["URL"])
	}
}

func TestFirstLayoutDashedNames(t *testing.T) {
	task := mustTask(t, podWith(func(_ *corev1.Pod, c *corev1.Container) {
		c.Env = []corev1.EnvVar{{Name: "with-dash", Value: "x"}}
		c.Args = []string{"$(with-dash)"}
	}), firstLayoutInputs())
	if task.Env[runtimespec.EncodeName("with-dash")] != "x" || task.Config["args"].([]string)[0] != "x" {
		t.Errorf("env %v, args %v", task.Env, task.Config["args"])
	}
}

// Nomad would pull the tag instead of the digest.
func TestFirstLayoutDropsTagBeforeDigest(t *testing.T) {
	for image, want := range map[string]string{
		"host:5000/a:1@sha256:0": "host:5000/a@sha256:0", "host:5000/a@sha256:0": "host:5000/a@sha256:0", "a:1": "a:1",
	} {
		pod, in := readCase(t, "testdata/minimal")
		pod.Spec.Containers[0].Image, in.Layout = image, LayoutVersion
		if res, err := Job(pod, in); err != nil || res.Job.TaskGroups[0].Tasks[0].Config["image"] != want {
			t.Errorf("%s: got %+v, %v, want the image %s", image, res, err, want)
		}
	}
}
