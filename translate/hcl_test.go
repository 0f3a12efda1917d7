package translate

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// nomadBinary is the nomad program that the repository builds.
const nomadBinary = "../bin/nomad"

// TestHCLRoundTrip checks that Nomad's parser reads the same job from the HCL of every golden job.
func TestHCLRoundTrip(t *testing.T) {
	need.Programs(t, nomadBinary)
	for _, dir := range cases(t) {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			t.Parallel()
			pod, in := readCase(t, dir)
			res, err := Job(pod, in)
			if err != nil {
				requireRefusal(t, dir, err)
				return
			}
			roundTrip(t, res.Job)
			// The command translate prints the first layout, which has templates for Secrets.
			in.Layout = LayoutVersion
			if first, err := Job(pod, in); err == nil && len(first.Items) > 0 {
				roundTrip(t, first.Job)
			}
		})
	}
}

// requireRefusal fails unless the golden files of a case have an error.
func requireRefusal(t *testing.T, dir string, err error) {
	t.Helper()
	if _, missing := os.Stat(filepath.Join(dir, "error.txt")); missing != nil {
		t.Fatal(err)
	}
}

func roundTrip(t *testing.T, job *api.Job) {
	t.Helper()
	hcl, err := HCL(job)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "job.nomad.hcl")
	if err := os.WriteFile(file, hcl, 0o600); err != nil {
		t.Fatal(err)
	}
	var stderr bytes.Buffer
	cmd := exec.Command(nomadBinary, "job", "run", "-output", file)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %s\n%s", err, stderr.String(), hcl)
	}
	var parsed struct{ Job *api.Job }
	if err := json.Unmarshal(out, &parsed); err != nil {
		t.Fatal(err)
	}
	// Compare them as generic values, with Nomad's defaults.
	want := clone(t, job)
	want.UI = nil // HCL writes it as a comment
	want.Canonicalize()
	parsed.Job.Canonicalize()
	if diff := cmp.Diff(generic(t, want), generic(t, parsed.Job)); diff != "" {
		t.Errorf("-job +read back:\n%s\n%s", diff, hcl)
	}
}

func clone(t *testing.T, job *api.Job) *api.Job {
	t.Helper()
	data, err := json.Marshal(job)
	if err != nil {
		t.Fatal(err)
	}
	out := &api.Job{}
	if err := json.Unmarshal(data, out); err != nil {
		t.Fatal(err)
	}
	return out
}

func generic(t *testing.T, v any) any {
	t.Helper()
	data, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	var out any
	if err := json.Unmarshal(data, &out); err != nil {
		t.Fatal(err)
	}
	return pruneValue(out)
}

// TestHCLKeepsText checks that values with special characters of HCL are escaped.
func TestHCLKeepsText(t *testing.T) {
	need.Programs(t, nomadBinary)
	pod := podWith(func(_ *corev1.Pod, c *corev1.Container) {
		c.Env = []corev1.EnvVar{{Name: "IP",
			ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "status.podIP"}}}}
		for _, name := range sortedKeys(nasty) {
			c.Env = append(c.Env, corev1.EnvVar{Name: "E." + name, Value: nasty[name] + "$(IP)"})
			c.Args = append(c.Args, nasty[name], nasty[name]+"$(IP)", "$$$(IP)}", "$$$$"+nasty[name], "${a}", "${a} ${b}}",
				"<<EOT\n${a}\nEOT\n")
		}
	})
	for _, in := range []Inputs{testInputs(), firstLayoutInputs()} {
		res, err := Job(pod, in)
		if err != nil {
			t.Fatal(err)
		}
		roundTrip(t, res.Job)
	}
}

// nasty contains values that could be changed on their way to the process.
var nasty = map[string]string{
	"EMPTY": "", "QUOTES": `"a" 'b' \c`, "LINES": "a\nb\r\n\tc", "HCL": "${HOME} $${X} %{ if true } $$",
	"TEMPLATE": `{{ "x" }} }} {{`,
	"MARKUP":   "<a>&</a>", "UNICODE": "grüße \u2028 日本 😀", "HASH": " a # b ", "EQUALS": "a=b=c", "DOLLARS": "a$",
	"CONTROL": "\x01\x7f",
}
