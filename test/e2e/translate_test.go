package e2e

import (
	"encoding/base64"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Nomad accepts the golden jobs of package translate (translate/live_test.go).
func TestGoldenJobsOnNomad(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "go", "test", "-vet=off", "-count=1", "-run", "^TestLive", "../../translate")
	cmd.Env = nomadEnv(t)
	out, err := cmd.CombinedOutput()
	if err != nil || strings.Contains(string(out), "no tests to run") {
		t.Errorf("%v\n%s", err, out)
	}
}

// `nomad-kubelet translate` requires no cluster, and Nomad accepts its HCL.
func TestTranslateCommand(t *testing.T) {
	t.Parallel()
	if hcl, err := runNomadKubelet(t, "translate", "-f", "../../examples/hello/hello.yaml", "-o", "hcl"); err != nil {
		t.Fatalf("%v\n%s", err, hcl)
	}
	manifest := filepath.Join(t.TempDir(), "pod.yaml")
	write := func(text string) {
		if err := os.WriteFile(manifest, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	const header = "apiVersion: v1\nkind: Pod\nmetadata: {name: p}\n"
	write(header + "spec: {containers: [{name: c, image: 'busybox:1.36', args: [\"${HOME}\"]}]}\n")
	for _, form := range []string{"--real-job=false", "--real-job"} {
		cmd := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad-kubelet"),
			"translate", "-f", manifest, "-o", "hcl", form)
		hcl, err := cmd.Output() // without the notes on standard error
		if err != nil {
			t.Fatal(err)
		}
		job := filepath.Join(t.TempDir(), "job.hcl")
		if err := os.WriteFile(job, hcl, 0o600); err != nil {
			t.Fatal(err)
		}
		validate := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad"), "job", "validate", job)
		validate.Env = nomadEnv(t)
		if text, err := validate.CombinedOutput(); err != nil {
			t.Errorf("nomad job validate: %v: %s\n%s", err, text, hcl)
		}
	}
	write(header + "spec: {hostPID: true, containers: [{name: c, image: x}]}\n")
	text, err := runNomadKubelet(t, "translate", "-f", manifest)
	if err == nil || !strings.Contains(text, "spec.hostPID") {
		t.Errorf("want an error that contains %q, got %v\n%s", "spec.hostPID", err, text)
	}
}

// createWithLayout creates a pod whose job must get the given layout.
func createWithLayout(t *testing.T, ns string, p *corev1.Pod, layout int) *corev1.Pod {
	t.Helper()
	p = p.DeepCopy()
	p.Name += "-" + strconv.Itoa(layout)
	if layout == translate.LayoutVersion {
		createRuntimeClass(t, kube, firstLayoutClass)
		p.Spec.RuntimeClassName = new(firstLayoutClass)
	}
	p = create(t, kube, ns, p)
	eventually(t, time.Minute, "the job of "+p.Name, func() error {
		job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
		if err == nil && translate.JobLayout(job.Meta) != layout {
			return fmt.Errorf("it has layout %d", translate.JobLayout(job.Meta))
		}
		return err
	})
	return p
}

// Values that mean something to Nomad, to its templates or to JSON reach the process unchanged.
func TestLiveValues(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	// The shell gets $$, its own process ID.
	spec := pod("values", "cat /proc/$$$$/cmdline /proc/$$$$/environ | base64")
	c := &spec.Spec.Containers[0]
	for name, field := range map[string]string{"POD_IP": "status.podIP", "HOST_IP": "status.hostIP"} {
		from := &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: field}}
		c.Env = append(c.Env, corev1.EnvVar{Name: name, ValueFrom: from})
	}
	c.Env = append(c.Env, corev1.EnvVar{Name: "$1 [o]dd", Value: "a$$b"})
	secret := map[string]string{}
	var wantArgs []string
	wantEnv := []string{"$1 [o]dd=a$b", "POD_IP=@pod", "HOST_IP=@host"}
	for i, v := range []string{
		"", `"a" 'b' \c`, "a\nb\r\n\tc", "${HOME} $${X} %{ if true } $$", `{{ "x" }} }} {{`, "<a>&</a>",
		"grüße \u2028 日本 😀", " a # b ", "a=b=c", "a$", "\x01\x7f",
	} {
		n, escaped := strconv.Itoa(i), strings.ReplaceAll(v, "$", "$$")
		secret[n] = v
		from := &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
			LocalObjectReference: corev1.LocalObjectReference{Name: "s"}, Key: n,
		}}
		c.Env = append(c.Env, []corev1.EnvVar{
			{Name: "LIT_" + n, Value: escaped},
			{Name: "SEC_" + n, ValueFrom: from},
			{Name: "SEC-" + n, ValueFrom: from}, // Nomad's environment files do not accept this name
			{Name: "MIX_" + n, Value: "<$(SEC_" + n + ")$(LIT_" + n + ")$(SEC-" + n + ")$(POD_IP)>"},
		}...)
		wantEnv = append(wantEnv, "LIT_"+n+"="+v, "SEC_"+n+"="+v, "SEC-"+n+"="+v, "MIX_"+n+"=<"+v+v+v+"@pod>")
		c.Args = append(c.Args, escaped, "[$(SEC_"+n+")$$(X)$(SEC_"+n+")]", "$$$(POD_IP)")
		wantArgs = append(wantArgs, v, "["+v+"$(X)"+v+"]", "$@pod")
	}
	putSecret(t, ns, "s", "", secret)
	for _, layout := range []int{translate.LayoutInputs, translate.LayoutVersion} {
		p := await(t, kube, createWithLayout(t, ns, spec, layout), 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))
		out, err := base64.StdEncoding.DecodeString(logs(t, kube, p, &corev1.PodLogOptions{}))
		must(t, err)
		fill := strings.NewReplacer("@pod", p.Status.PodIP, "@host", p.Status.HostIP).Replace
		args := fill("base64\x00" + strings.Join(wantArgs, "\x00") + "\x00")
		_, environ, found := strings.Cut(string(out), args)
		if !found || p.Status.PodIP == "" {
			t.Fatalf("layout %d: got %q, want the arguments %q", layout, out, args)
		}
		for _, want := range wantEnv {
			if !slices.Contains(strings.Split(environ, "\x00"), fill(want)) {
				t.Errorf("layout %d: the environment has no %q: %q", layout, fill(want), environ)
			}
		}
	}
}

// goldenPod returns a pod of translate/testdata, with a small image and without what the API server would refuse.
func goldenPod(t *testing.T, name string) *corev1.Pod {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("../../translate/testdata", name, "pod.yaml"))
	must(t, err)
	p, base := &corev1.Pod{}, pod(name, "")
	must(t, yaml.UnmarshalStrict(data, p))
	s := &p.Spec
	p.ObjectMeta, s.NodeSelector, s.Tolerations = base.ObjectMeta, base.Spec.NodeSelector, base.Spec.Tolerations
	s.NodeName, s.ServiceAccountName, s.Priority, s.TerminationGracePeriodSeconds = "", "", nil, new(int64(1))
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			c := &list[i]
			c.Image, c.ImagePullPolicy, c.Command = image, "", []string{"sh", "-c", "sleep 600"}
			c.StartupProbe, c.ReadinessProbe, c.Lifecycle = nil, nil, nil
		}
	}
	for i := range s.InitContainers {
		if c := &s.InitContainers[i]; !translate.Sidecar(c) {
			c.Command = []string{"true"}
		}
	}
	if s.RuntimeClassName != nil {
		mock(p)
	}
	return p
}

// The golden pods of package translate run. Only a client can check the configuration of a driver.
func TestLiveGoldensRun(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	putSecret(t, ns, "web-secret", "", map[string]string{"password": "p", "user": "u"})
	putSecret(t, ns, "regcred", corev1.SecretTypeDockerConfigJson, map[string]string{
		corev1.DockerConfigJsonKey: `{"auths": {"docker.io": {"username": "u", "password": "pa\"ss # $ \\u0041"}}}`,
	})
	_, err := kube.CoreV1().ConfigMaps(ns).Create(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "web-config"}, Data: map[string]string{"greeting.txt": "a", "bad-name": "b"},
	}, metav1.CreateOptions{})
	must(t, err)
	for layout, names := range map[int][]string{
		translate.LayoutInputs:  {"minimal", "web", "init", "never-two", "stateful", "security", "pull-secret", "mock"},
		translate.LayoutVersion: {"web", "init", "never-two", "pull-secret"},
	} {
		for _, name := range names {
			p := await(t, kube, createWithLayout(t, ns, goldenPod(t, name), layout), 2*time.Minute, "ready", ready)
			remove(t, kube, p, nil)
		}
	}
}
