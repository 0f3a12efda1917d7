package translate

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// liveNomad returns a client for the Nomad at $NOMAD_ADDR. It must have the docker driver and the image busybox:1.36.
// Without $NOMAD_ADDR, the test is skipped.
func liveNomad(t *testing.T) *api.Client {
	t.Helper()
	if os.Getenv("NOMAD_ADDR") == "" {
		t.Skip("NOMAD_ADDR is not set")
	}
	c, err := api.NewClient(api.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// TestLiveGoldensAreValid checks that Nomad accepts every golden job.
func TestLiveGoldensAreValid(t *testing.T) {
	nomad := liveNomad(t)
	for _, dir := range cases(t) {
		t.Run(filepath.Base(dir), func(t *testing.T) {
			pod, in := readCase(t, dir)
			for _, in.Layout = range []int{Layout(pod, &in.Node), LayoutVersion} {
				res, err := Job(pod, in)
				if err != nil {
					t.Skip("refused")
				}
				got, _, err := nomad.Jobs().Validate(res.Job, nil)
				if err != nil {
					t.Fatal(err)
				}
				if got.Error != "" || len(got.ValidationErrors) > 0 {
					t.Errorf("layout %d: %s %q", in.Layout, got.Error, got.ValidationErrors)
				}
			}
		})
	}
}

// nasty contains values that could be changed on their way to the process.
var nasty = map[string]string{
	"EMPTY": "", "QUOTES": `"a" 'b' \c`, "LINES": "a\nb\r\n\tc", "HCL": "${HOME} $${X} %{ if true } $$",
	"TEMPLATE": `{{ "x" }} }} {{`,
	"MARKUP":   "<a>&</a>", "UNICODE": "grüße \u2028 日本 😀", "HASH": " a # b ", "EQUALS": "a=b=c", "DOLLARS": "a$",
	"CONTROL": "\x01\x7f",
}

func TestLiveValues(t *testing.T) {
	nomad := liveNomad(t)
	in := testInputs()
	in.Cluster = "live"
	in.Node.Region = ""
	pod := &corev1.Pod{Spec: corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, DNSPolicy: corev1.DNSDefault}}
	pod.Namespace, pod.Name, pod.UID = "default", "values",
		types.UID(fmt.Sprintf("%08x-0000-4000-8000-000000000000", time.Now().UnixNano()&0xffffffff))
	c := corev1.Container{Name: "c", Image: "busybox:1.36", Command: []string{"sh", "-c"}}
	secret := map[string]string{}
	for _, name := range sortedKeys(nasty) {
		c.Env = append(c.Env, corev1.EnvVar{Name: "LIT_" + name, Value: strings.ReplaceAll(nasty[name], "$", "$$")})
		c.Env = append(c.Env, corev1.EnvVar{Name: "SEC_" + name,
			ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
				LocalObjectReference: corev1.LocalObjectReference{Name: "s"}, Key: name,
			}}})
		c.Env = append(c.Env, corev1.EnvVar{Name: "MIX_" + name, Value: "<$(SEC_" + name + ")$(LIT_" + name + ")$(POD_IP)>"})
		// Names that Nomad's environment files do not accept.
		c.Env = append(c.Env, corev1.EnvVar{Name: "SEC-" + name,
			ValueFrom: &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
				LocalObjectReference: corev1.LocalObjectReference{Name: "s"}, Key: name,
			}}})
		c.Env = append(c.Env, corev1.EnvVar{Name: "MIX2_" + name, Value: "<$(SEC-" + name + ")>"})
		secret[name] = nasty[name]
	}
	const odd = "$1 [o]dd"
	c.Env = append(c.Env, corev1.EnvVar{Name: odd, Value: "a$$b"})
	c.Env = append([]corev1.EnvVar{
		{Name: "POD_IP", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "status.podIP"}}},
		{Name: "HOST_IP", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "status.hostIP"}}},
	}, c.Env...)
	// Separated by NUL: the number of arguments, the arguments, and the variables sorted by name.
	script := `printf '%s\0' "$#" "$@"; printf 'POD_IP=%s\0HOST_IP=%s\0' "$POD_IP" "$HOST_IP"; `
	var args []string
	for _, name := range sortedKeys(nasty) {
		args = append(args, strings.ReplaceAll(nasty[name], "$", "$$"), "[$(SEC_"+name+")$$(X)$(SEC_"+name+")]",
			"$$$(POD_IP)")
		for _, kind := range []string{"LIT_", "SEC_", "MIX_"} {
			script += `printf '` + kind + name + `=%s\0' "$` + kind + name + `"; `
		}
	}
	script += `printf 'ENVIRON\0'; cat /proc/$$/environ; sleep 1; exit 0`
	c.Args = append([]string{strings.ReplaceAll(script, "$", "$$"), "sh"}, args...)
	pod.Spec.Containers = []corev1.Container{c}
	in.Secrets["s"] = sortedKeys(secret)

	alloc := startLive(t, nomad, pod, in, secret)
	out := finalLog(t, nomad, alloc, "c")
	head, environ, _ := strings.Cut(out, "\x00ENVIRON\x00")
	parts := strings.Split(head, "\x00")
	n := len(args)
	if parts[0] != fmt.Sprint(n) {
		t.Fatalf("%s arguments, want %d", parts[0], n)
	}
	var podIP string
	for _, p := range parts {
		if v, ok := strings.CutPrefix(p, "POD_IP="); ok {
			podIP = v
		}
	}
	if podIP == "" || podIP != alloc.NetworkStatus.Address {
		t.Errorf("POD_IP is %q, the allocation has %q", podIP, alloc.NetworkStatus.Address)
	}
	var want []string
	for _, name := range sortedKeys(nasty) {
		want = append(want, nasty[name], "["+nasty[name]+"$(X)"+nasty[name]+"]", "$"+podIP)
	}
	if diff := cmp.Diff(want, parts[1:1+n]); diff != "" {
		t.Errorf("arguments (-want +got):\n%s", diff)
	}
	var wantEnv []string
	for _, name := range sortedKeys(nasty) {
		v := nasty[name]
		wantEnv = append(wantEnv, "LIT_"+name+"="+v, "SEC_"+name+"="+v, "MIX_"+name+"=<"+v+v+podIP+">")
	}
	if diff := cmp.Diff(wantEnv, parts[1+n+2:]); diff != "" {
		t.Errorf("environment (-want +got):\n%s", diff)
	}
	if want := odd + "=a$b"; !slices.Contains(strings.Split(environ, "\x00"), want) {
		t.Errorf("the environment has no %q", want)
	}
	for _, name := range sortedKeys(nasty) {
		for _, want := range []string{"SEC-" + name + "=" + nasty[name], "MIX2_" + name + "=<" + nasty[name] + ">"} {
			if !slices.Contains(strings.Split(environ, "\x00"), want) {
				t.Errorf("the environment has no %q", want)
			}
		}
	}
}

// startLive writes the job's Variable and registers the job. It returns the allocation when it has an address.
func startLive(t *testing.T, nomad *api.Client, pod *corev1.Pod, in Inputs, secret map[string]string) *api.Allocation {
	t.Helper()
	res, err := Job(pod, in)
	if err != nil {
		t.Fatal(err)
	}
	id := *res.Job.ID
	write := func(podIP string) {
		v := &api.Variable{Path: VariablePath(id), Items: api.VariableItems{}}
		for _, it := range res.Items {
			value := ""
			switch {
			case it.Registry != nil:
				value = `pa"ss # $ \u0041`
			case it.Secret != nil:
				value = secret[it.Secret.Key]
			case it.Field == FieldPodIP:
				value = podIP
			}
			v.Items[it.Key] = base64.StdEncoding.EncodeToString([]byte(value))
		}
		if len(v.Items) == 0 {
			return
		}
		if _, _, err := nomad.Variables().Update(v, nil); err != nil {
			t.Fatal(err)
		}
	}
	write("")
	if _, _, err := nomad.Jobs().Register(res.Job, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _, _, err := nomad.Jobs().Deregister(id, true, nil); err != nil {
			t.Error(err)
		}
		vars, _, _ := nomad.Variables().PrefixList(VariablePath(id), nil)
		for _, v := range vars {
			if _, err := nomad.Variables().Delete(v.Path, nil); err != nil {
				t.Error(err)
			}
		}
	})
	alloc := waitAlloc(t, nomad, id, func(*api.Allocation) bool { return true })
	if res.Files != nil { // as the agent does
		dir := podfiles.Dir(alloc.ID)
		t.Cleanup(func() { _ = os.RemoveAll(dir) })
		for _, v := range res.Files.Volumes {
			if err := os.MkdirAll(filepath.Join(dir+".new", v.Name), 0o755); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.Rename(dir+".new", dir); err != nil {
			t.Fatal(err)
		}
	}
	alloc = waitAlloc(t, nomad, id,
		func(a *api.Allocation) bool { return a.NetworkStatus != nil || a.ClientStatus != "pending" })
	if alloc.NetworkStatus != nil {
		write(alloc.NetworkStatus.Address)
	}
	return alloc
}

func waitAlloc(t *testing.T, nomad *api.Client, job string, ready func(*api.Allocation) bool) *api.Allocation {
	t.Helper()
	var last *api.Allocation
	for deadline := time.Now().Add(40 * time.Second); time.Now().Before(deadline); time.Sleep(50 * time.Millisecond) {
		stubs, _, err := nomad.Jobs().Allocations(job, false, nil)
		if err != nil {
			t.Fatal(err)
		}
		if len(stubs) == 0 {
			continue
		}
		if last, _, err = nomad.Allocations().Info(stubs[0].ID, nil); err != nil {
			t.Fatal(err)
		}
		if ready(last) {
			return last
		}
	}
	var states []byte
	if last != nil {
		states, _ = json.MarshalIndent(last.TaskStates, "", " ")
	}
	t.Fatalf("timeout while waiting for job %s; tasks: %s", job, states)
	return nil
}

// finalLog returns the output of a task after it has ended.
func finalLog(t *testing.T, nomad *api.Client, alloc *api.Allocation, task string) string {
	t.Helper()
	alloc = waitAlloc(t, nomad, alloc.JobID,
		func(a *api.Allocation) bool { return a.TaskStates[task] != nil && a.TaskStates[task].State == "dead" })
	if alloc.TaskStates[task].Failed {
		events, _ := json.MarshalIndent(alloc.TaskStates[task].Events, "", " ")
		t.Fatalf("task failed: %s", events)
	}
	uid, _, _ := Owner("live", alloc.JobID)
	files, err := filepath.Glob("/var/log/pods/*_" + string(uid) + "/" + task + "/0.log")
	if err != nil || len(files) != 1 {
		t.Fatalf("logs %v, %v", files, err)
	}
	data, err := os.ReadFile(files[0])
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	for dec := json.NewDecoder(bytes.NewReader(data)); ; {
		var line struct{ Log string }
		if err := dec.Decode(&line); err == io.EOF {
			return log.String()
		} else if err != nil {
			t.Fatal(err)
		}
		log.WriteString(line.Log)
	}
}

// TestLiveGoldensRun runs the golden pods that this Nomad supports, with a small image. Only a client can check the
// configuration of a driver.
func TestLiveGoldensRun(t *testing.T) {
	nomad := liveNomad(t)
	for _, name := range []string{"minimal", "web", "init", "never-two", "stateful", "security", "pull-secret", "mock"} {
		t.Run(name, func(t *testing.T) {
			pod, in := readCase(t, filepath.Join("testdata", name))
			in.Cluster = "live"
			pod.UID = types.UID(fmt.Sprintf("%08x-0000-4000-8000-000000000002", time.Now().UnixNano()&0xffffffff))
			for i := range pod.Spec.InitContainers {
				c := &pod.Spec.InitContainers[i]
				c.Image, c.Command = "busybox:1.36", []string{"true"}
				if c.RestartPolicy != nil {
					c.Command, c.StartupProbe = []string{"sleep", "60"}, nil
				}
			}
			for i := range pod.Spec.Containers {
				c := &pod.Spec.Containers[i]
				c.Image, c.Command, c.ImagePullPolicy = "busybox:1.36", []string{"sh", "-c", "sleep 60", "x"}, ""
			}
			alloc := startLive(t, nomad, pod, in, nil)
			res, err := Job(pod, in)
			if err != nil {
				t.Fatal(err)
			}
			waitAlloc(t, nomad, alloc.JobID, func(a *api.Allocation) bool {
				for _, task := range res.Job.TaskGroups[0].Tasks {
					s := a.TaskStates[task.Name]
					if s == nil || s.Failed || s.State != "running" && !(s.State == "dead" && task.Lifecycle != nil) {
						return false
					}
				}
				return true
			})
		})
	}
}
