//test:lane test-docker test-vm-pods
package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmpod"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// inGVisor is a command that fails outside of gVisor.
	inGVisor = "dmesg | grep -q 'Starting gVisor'"
	// sandboxStart is long, because gVisor needs much more CPU time than runc, and other tests run at the same time.
	sandboxStart = 2 * time.Minute
)

func sandboxed(p *corev1.Pod) { p.Spec.RuntimeClassName = new(translate.SandboxClass) }

func TestSandbox(t *testing.T) {
	t.Parallel()
	if _, err := os.Stat(filepath.Join(binDir(), "runsc")); err != nil {
		t.Fatalf("%v: run make bin/runsc", err)
	}
	for name, test := range map[string]func(t *testing.T, ns string){
		"server": testSandboxServer, "commands": testSandboxCommands, "example": testSandboxExample,
		"forward": testSandboxForward,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, namespace(t, kube))
		})
	}
	t.Run("doctor", func(t *testing.T) {
		out, err := runNomadKubelet(t, "doctor", "--config", cluster.ConfigFile())
		if err != nil || !regexp.MustCompile(`ok +gVisor +installed`).MatchString(out) || strings.Contains(out, "runsc") {
			t.Errorf("got error %v, want a usable gVisor\n%s", err, out)
		}
	})
}

// testNoGVisor needs a cluster whose client lacks runsc, and is not set up for VM pods.
func (h *testCluster) testNoGVisor(t *testing.T) {
	ns := namespace(t, h.kube)
	awaitEventWith(t, h.kube, create(t, h.kube, ns, pod("unbound", "true", sandboxed)), "UnschedulableOnNomad", "has gVisor")
	inVM := func(p *corev1.Pod) { p.Spec.RuntimeClassName = new(vmpod.Class) }
	awaitEventWith(t, h.kube, create(t, h.kube, ns, pod("vm", "true", inVM)), "UnschedulableOnNomad", "the software for VM pods")
	p := create(t, h.kube, ns, pod("p", "true", sandboxed, func(p *corev1.Pod) { p.Spec.NodeName = "nomad" }))
	awaitEventWith(t, h.kube, p, "FailedPlacement", "install runsc there, and run nomad-kubelet client-setup")
}

// shellIn runs a script in container c, and returns its output.
func shellIn(t *testing.T, p *corev1.Pod, script string) string {
	t.Helper()
	out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", script)
	if code != 0 {
		t.Fatalf("%s: exit code %d: %s%s", script, code, out, errOut)
	}
	return out
}

// One pod has volumes, an init container, probes and hooks. It keeps its address and its volumes over a restart.
func testSandboxServer(t *testing.T, ns string) {
	settings := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "settings"}, Data: map[string]string{"key": "old"}}
	_, err := kube.CoreV1().ConfigMaps(ns).Create(t.Context(), settings, metav1.CreateOptions{})
	must(t, err)
	createClaim(t, ns, newClaim("data", "1Mi"))
	const server = `echo started >>/data/starts; echo listening; touch /tmp/alive
		httpd -p 8080 -h /www; httpd -p 127.0.0.1:8081 -h /www; ` + idle
	p := create(t, kube, ns, pod("web", server, ownKernel, restart(corev1.RestartPolicyAlways), mountClaim("data"),
		func(p *corev1.Pod) {
			memory := emptyDir("memory")
			memory.EmptyDir.Medium = corev1.StorageMediumMemory
			p.Spec.Volumes = append(p.Spec.Volumes, emptyDir("www"), memory, configMapVolume("settings"))
			p.Spec.AutomountServiceAccountToken, p.Spec.TerminationGracePeriodSeconds = new(true), new(int64(60))
			shared := []corev1.VolumeMount{{Name: "www", MountPath: "/www"}, {Name: "memory", MountPath: "/memory"}}
			// The main container waits for so long that a sleeper takes its place.
			first := container("init", inOwnKernel()+" && echo page >/www/index.html && echo shared >/memory/file && sleep 7")
			first.VolumeMounts = shared
			p.Spec.InitContainers = []corev1.Container{first}
			c := &p.Spec.Containers[0]
			c.VolumeMounts = slices.Concat(c.VolumeMounts, shared, []corev1.VolumeMount{
				{Name: "settings", MountPath: "/settings"}, {Name: "settings", MountPath: "/one", SubPath: "key"},
			})
			c.Env = []corev1.EnvVar{{Name: "IP", ValueFrom: envField("status.podIP")}}
			c.Lifecycle = &corev1.Lifecycle{
				PostStart: execHook("echo postStart >>/data/hooks"), PreStop: execHook("echo preStop >>/data/hooks"),
			}
			port := intstr.FromInt32(8080)
			c.StartupProbe = everySecond(corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: port}})
			c.ReadinessProbe = everySecond(corev1.ProbeHandler{HTTPGet: &corev1.HTTPGetAction{Port: port}})
			c.LivenessProbe = everySecond(execProbe("test -e /tmp/alive"))
			c.StartupProbe.FailureThreshold, c.LivenessProbe.TimeoutSeconds, c.LivenessProbe.PeriodSeconds = 120, 60, 3
		}))
	p = await(t, kube, p, sandboxStart, "ready", ready)
	got := shellIn(t, p, inOwnKernel()+` && echo $IP $(hostname) $(cat /memory/file /one) &&
		test -s /var/run/secrets/kubernetes.io/serviceaccount/token && ! ls /secrets && ! touch /settings/x &&
		! env | grep NOMAD_ && ip -o -4 address | grep -c " $IP/"`)
	if want := p.Status.PodIP + " web shared old\n1\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != "listening\n" {
		t.Errorf("got the log %q", got)
	}
	if _, stats := summaryOf(t, cluster, p, time.Minute); *stats.Containers[0].Memory.WorkingSetBytes == 0 {
		t.Errorf("got the statistics %s", toJSON(t, stats))
	}
	settings.Data["key"] = "new"
	_, err = kube.CoreV1().ConfigMaps(ns).Update(t.Context(), settings, metav1.UpdateOptions{})
	must(t, err)
	eventually(t, time.Minute, "the volume has the new value", func() error {
		if got := shellIn(t, p, "cat /settings/key"); got != "new" {
			return fmt.Errorf("got %q", got)
		}
		return nil
	})

	shellIn(t, p, "rm /tmp/alive")
	p = await(t, kube, p, sandboxStart, "ready again", func(p *corev1.Pod) bool { return restarted(1)(p) && ready(p) })
	if end := status(p, "c").LastTerminationState.Terminated; end == nil || end.ExitCode != 0 {
		t.Errorf("SIGTERM has not ended the first run\n%s", describe(p))
	}
	const history = "postStart\npreStop\npostStart\nstarted\nstarted\n"
	if got := shellIn(t, p, "cat /data/hooks /data/starts"); got != history {
		t.Errorf("got %q, want %q", got, history)
	}
	awaitPage(t, p, 8081, "/")
	forwarded := forwardTo(t, p, 8081)
	for _, address := range []string{net.JoinHostPort(p.Status.PodIP, "8080"), strings.TrimPrefix(forwarded, "http://")} {
		// The answer must arrive although the request ends first.
		conn, err := net.DialTimeout("tcp", address, time.Minute)
		must(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "GET / HTTP/1.0\r\n\r\n")
		must(t, errors.Join(err, conn.(*net.TCPConn).CloseWrite(), conn.SetDeadline(time.Now().Add(time.Minute))))
		if page, err := io.ReadAll(conn); err != nil || !strings.HasSuffix(string(page), "\r\n\r\npage\n") {
			t.Errorf("%s: got %q and error %v", address, page, err)
		}
	}

	remove(t, kube, p, nil)
	awaitGone(t, kube, p, strictly(50*time.Second))
	awaitNoKernel(t, p)
}

// kubectl exec works, and its commands end with their sessions.
func testSandboxCommands(t *testing.T, ns string) {
	p := await(t, kube, create(t, kube, ns, pod("p", idle, ownKernel)), sandboxStart, "ready", ready)
	out, errOut, code := execIn(t, p, "c", strings.NewReader("in"), "sh", "-c", "cat; echo err >&2; exit 3")
	if out != "in" || errOut != "err\n" || code != 3 {
		t.Errorf("got output %q, errors %q and exit code %d", out, errOut, code)
	}
	out, err := tryKubectl(t, "", "-n", ns, "exec", "p", "--", "missing")
	if err == nil || !strings.Contains(out, `"missing"`) {
		t.Errorf("a missing program: got output %q and error %v", out, err)
	}
	term := openTerminal(t, "-n", ns, "exec", "-it", "p", "--", "sh")
	term.typeKeys(t, "until stty size | grep 120; do sleep 1; done; echo $((6*7)); sleep 7001\n")
	term.awaitOutput(t, "40 120\r\n42", time.Minute)
	plain := startKubectl(t, nil, "-n", ns, "exec", "p", "--", "sh", "-c", "sleep 7002 & echo begun; wait")
	plain.awaitOutput(t, "begun", time.Minute)
	term.kill(t)
	must(t, plain.Process.Kill())
	eventually(t, time.Minute, "the commands have ended", func() error {
		if list := shellIn(t, p, "ps"); strings.Contains(list, "sleep 700") {
			return fmt.Errorf("got the processes\n%s", list)
		}
		return nil
	})
}

// The example sees gVisor's kernel and no token. It reaches no listener of the test, although it does with a network.
func testSandboxExample(t *testing.T, ns string) {
	kubectl(t, "-n", ns, "apply", "-f", "../../examples/sandbox")
	kubectl(t, "-n", ns, "wait", "--for=condition=complete", "job/untrusted", "--timeout="+sandboxStart.String())
	const want = "Starting gVisor...\ntoken: none\nnetwork devices: lo\n"
	if got := kubectl(t, "-n", ns, "logs", "job/untrusted"); !strings.HasSuffix(got, want) {
		t.Errorf("got the log %q, want %q at its end", got, want)
	}
	kubectl(t, "-n", ns, "wait", "--for=condition=ready", "pod/hello-sandbox", "--timeout="+sandboxStart.String())
	kubectl(t, "-n", ns, "exec", "hello-sandbox", "--", "sh", "-c", inGVisor)

	neighbour := create(t, kube, ns, pod("neighbour", "echo pod >/tmp/index.html; httpd -p 8080 -h /tmp; "+idle))
	neighbour = await(t, kube, neighbour, sandboxStart, "ready", ready)
	awaitPage(t, neighbour, 8080, "/")
	// The gateway of the pods is an address of this machine.
	gateway := strings.TrimSpace(shellIn(t, neighbour, "ip route | awk '/^default/ { print $3 }'"))
	var requests atomic.Int32
	urls := "http://" + net.JoinHostPort(neighbour.Status.PodIP, "8080")
	for _, host := range []string{gateway, "127.0.0.1"} {
		l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		must(t, err)
		server := &httptest.Server{Listener: l, Config: &http.Server{
			Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				requests.Add(1)
				fmt.Fprintln(w, "client")
			}),
		}}
		server.Start()
		defer server.Close()
		urls += " " + server.URL
	}
	var job batchv1.Job
	text, err := os.ReadFile("../../examples/sandbox/job.yaml")
	must(t, errors.Join(err, yaml.UnmarshalStrict(text, &job)))
	job.Spec.Template.Spec.Containers[0].Args = []string{
		"for u in " + urls + "; do wget -qO- $u 2>/dev/null || echo no; done",
	}
	run := func(name string, annotations map[string]string) string {
		meta := metav1.ObjectMeta{Name: name, Annotations: annotations}
		p := create(t, kube, ns, &corev1.Pod{ObjectMeta: meta, Spec: job.Spec.Template.Spec})
		return logs(t, kube, await(t, kube, p, sandboxStart, "finished", phase(corev1.PodSucceeded)), &corev1.PodLogOptions{})
	}
	if got := run("offline", job.Spec.Template.Annotations); got != "no\nno\nno\n" || requests.Load() > 0 {
		t.Errorf("without a network: got %q and %d requests, want no connection", got, requests.Load())
	}
	if got := run("online", nil); got != "pod\nclient\nno\n" {
		t.Errorf("with a network: got %q, want answers from the pod and the gateway", got)
	}
}
