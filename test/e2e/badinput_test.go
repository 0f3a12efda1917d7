package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/tools/remotecommand"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Requests that cannot succeed get the kubelet's errors and exit codes.
func TestBadRequests(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", idle, func(p *corev1.Pod) {
		p.Spec.InitContainers = []corev1.Container{container("init", "exit 0")}
		p.Spec.Containers = append(p.Spec.Containers, container("ended", "exit 0"))
	}))
	create(t, kube, ns, pod("pending", "", mock, func(p *corev1.Pod) {
		p.Annotations = map[string]string{
			translate.AnnotationConstraints: "- {attribute: '${meta.nowhere}', operator: '=', value: 'x'}",
		}
	}))
	create(t, kube, ns, pod("over", "exit 0"))
	create(t, kube, ns, pod("nowhere", idle, func(p *corev1.Pod) {
		p.Spec.NodeSelector = map[string]string{"example.com/none": "yes"}
	}))
	p = await(t, kube, p, 60*time.Second, "running with one terminated container", func(p *corev1.Pod) bool {
		return status(p, "c").State.Running != nil && status(p, "ended").State.Terminated != nil
	})
	kubectl(t, "-n", ns, "wait", "pod/over", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=60s")
	eventually(t, 20*time.Second, "the pending pod has the condition "+string(translate.ConditionPlaced), func() error {
		out := kubectl(t, "-n", ns, "get", "pod", "pending", "-o",
			"jsonpath={.spec.nodeName}{.status.conditions[*].type}")
		if !strings.Contains(out, string(translate.ConditionPlaced)) {
			return fmt.Errorf("got node and conditions %q", out)
		}
		return nil
	})
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		// pkg/registry/core/pod/strategy.go and pkg/kubelet/kubelet_pods.go (GetExec)
		{[]string{"exec", "p", "-c", "none", "--", "true"}, 1, `container none is not valid for pod p`},
		{[]string{"exec", "p", "-c", "ended", "--", "true"}, 1, `container not found ("ended")`},
		{[]string{"exec", "p", "-c", "init", "--", "true"}, 1, `container not found ("init")`},
		{[]string{"exec", "pending", "--", "true"}, 1, `container not found ("c")`},
		{[]string{"exec", "over", "--", "true"}, 1, "completed pod"},
		{[]string{"exec", "nowhere", "--", "true"}, 1, "does not have a host assigned"},
		{[]string{"exec", "p", "-c", "c", "--", "/no/such", "program"}, 1, "no such file or directory"},
		{[]string{"exec", "p", "-c", "c", "--", "nosuch"}, 1, "executable file not found"},
		{[]string{"exec", "p", "-c", "c", "--", "/etc"}, 1, "permission denied"},
		{[]string{"attach", "p", "-c", "ended"}, 1, "container ended not found in pod p_" + ns},
		{[]string{"logs", "p", "-c", "none"}, 1, `container none is not valid for pod p`},
		{[]string{"logs", "nowhere"}, 0, ""},
		{[]string{"port-forward", "pending", ":80"}, 1, "pod is not running"},
	} {
		out, err := tryKubectl(t, "", append([]string{"-n", ns}, c.args...)...)
		if exitCode(err) != c.code || !strings.Contains(out, c.want) {
			t.Errorf("kubectl %s: got exit code %d and output %q, want %d and %q",
				strings.Join(c.args, " "), exitCode(err), out, c.code, c.want)
		}
	}
	// kubectl rejects an exec without a command itself.
	for name, ex := range executors(t, p, &corev1.PodExecOptions{Container: "c", Stdout: true}) {
		err := ex.StreamWithContext(t.Context(), remotecommand.StreamOptions{Stdout: io.Discard})
		if err == nil || name != "websocket" && !strings.Contains(err.Error(), "no command") {
			t.Errorf("%s: exec without a command: got error %v", name, err)
		}
	}
}

// A connection to a port on which nothing listens fails soon, with the kubelet's error. The other connections of the
// session keep working.
//
//test:lane default test-speed
func TestPortForwardToClosedPort(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", `echo hello > /tmp/f; exec httpd -f -p 127.0.0.1:8080 -h /tmp`))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	awaitPage(t, p, 8080, "/f")
	ws, spdy := dialers(t, p)
	for name, dialer := range map[string]httpstream.Dialer{"websocket": ws, "spdy": spdy} {
		// Not with client-go's port forwarder, which ends the session at the first error.
		session, _, err := dialer.Dial(portforward.PortForwardProtocolV1Name)
		if err != nil {
			t.Fatal(err)
		}
		const request = "GET /f HTTP/1.0\r\n\r\n"
		begin := time.Now()
		failure, response := forwardOnce(t, session, 1, 9, request)
		if want := "error forwarding port 9 to pod p, uid "; !strings.HasPrefix(failure, want) ||
			!strings.Contains(failure, "refused") || response != "" {
			t.Errorf("%s: closed port: got error %q and response %q, want only an error", name, failure, response)
		}
		speed.AtMost(t, name+": the error for the closed port", time.Since(begin), 10*time.Second)
		failure, response = forwardOnce(t, session, 2, 8080, request)
		if failure != "" || !strings.HasSuffix(response, "hello\n") {
			t.Errorf("%s: the next connection: got error %q and response %q", name, failure, response)
		}
		_ = session.Close()
	}
}

// forwardOnce opens a connection in a port-forward session, and sends a request. It returns the content of the error
// stream and of the data stream.
func forwardOnce(t *testing.T, session httpstream.Connection, id, port int, request string) (failure, response string) {
	t.Helper()
	headers := http.Header{}
	headers.Set(corev1.StreamType, corev1.StreamTypeError)
	headers.Set(corev1.PortHeader, strconv.Itoa(port))
	headers.Set(corev1.PortForwardRequestIDHeader, strconv.Itoa(id))
	errs, err := session.CreateStream(headers)
	if err != nil {
		t.Fatal(err)
	}
	_ = errs.Close() // the client does not write to it
	headers.Set(corev1.StreamType, corev1.StreamTypeData)
	data, err := session.CreateStream(headers)
	if err == nil {
		defer session.RemoveStreams(errs, data)
	}
	failures := make(chan string, 1)
	go func() {
		text, err := io.ReadAll(errs)
		if err != nil && len(text) == 0 {
			text = []byte("the error stream ended with " + err.Error())
		}
		failures <- string(text)
	}()
	var got []byte
	if err == nil { // otherwise the error stream has the reason
		_, _ = io.WriteString(data, request)
		got, _ = io.ReadAll(data)
		_ = data.Close()
	}
	return <-failures, string(got)
}

// A symbolic link in a volume does not let a subPath mount a directory of the Nomad client.
func TestSubPathEscape(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	p := create(t, kube, ns, pod("p", idle, func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{emptyDir("v")}
		mount := func(name, path, sub string, command ...string) corev1.Container {
			c := *p.Spec.Containers[0].DeepCopy()
			c.Name, c.Command = name, command
			c.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: path, SubPath: sub}}
			return c
		}
		p.Spec.InitContainers = []corev1.Container{mount("link", "/vol", "", "ln", "-s", "/", "/vol/host")}
		p.Spec.Containers = append(p.Spec.Containers, mount("escape", "/host", "host/etc", "sh", "-c", idle))
	}))
	eventually(t, 90*time.Second, "an event reports the sub-path", func() error {
		events, err := kube.CoreV1().Events(ns).List(t.Context(), metav1.ListOptions{})
		if err != nil {
			return err
		}
		var all []string
		for _, e := range events.Items {
			if strings.Contains(e.Message, "points outside of the volume") {
				return nil
			}
			all = append(all, e.Message)
		}
		return fmt.Errorf("got events %q", all)
	})
	now, err := kube.CoreV1().Pods(ns).Get(t.Context(), p.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range now.Status.ContainerStatuses {
		last := c.LastTerminationState.Terminated
		if c.Name == "escape" && (c.State.Running != nil || last != nil && last.ExitCode == 0) {
			t.Errorf("the container with a sub-path outside of its volume has run: %+v", c)
		}
	}
}
