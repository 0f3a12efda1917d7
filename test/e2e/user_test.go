//test:lane test-docker
package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// buildImage builds a container image with this USER, with the Docker engine of the shared cluster.
func buildImage(t *testing.T, name, user string) string {
	t.Helper()
	file := fmt.Sprintf("FROM %s\nUSER %s\n", image, user)
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	if err := w.WriteHeader(&tar.Header{Name: "Dockerfile", Mode: 0o644, Size: int64(len(file))}); err != nil {
		t.Fatal(err)
	}
	_, _ = io.WriteString(w, file) // w writes to memory
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "unix", strings.TrimPrefix(cluster.DockerHost(), "unix://"))
	}
	engine := &http.Client{Transport: &http.Transport{DialContext: dial}}
	resp, err := engine.Post("http://docker/build?t="+url.QueryEscape(name), "application/x-tar", &buf)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	out, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || bytes.Contains(out, []byte("errorDetail")) {
		t.Fatalf("build image %s: %s %v\n%s", name, resp.Status, err, out)
	}
	return name
}

// If the pod names no user, containers run as the user of the image. runAsNonRoot checks that user, as on the kubelet,
// and runAsGroup changes only the group.
func TestImageUser(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	number, name := buildImage(t, "nke2e/user:number", "1234"), buildImage(t, "nke2e/user:name", "nobody")
	nonRoot := func(image string) option {
		return func(p *corev1.Pod) {
			p.Spec.SecurityContext = &corev1.PodSecurityContext{RunAsNonRoot: new(true)}
			p.Spec.Containers[0].Image = image
		}
	}
	p := create(t, kube, ns, pod("root", "sleep 600", nonRoot("busybox:1.36"), restart(corev1.RestartPolicyAlways)))
	p = await(t, kube, p, 60*time.Second, "waiting because its image runs as root", func(p *corev1.Pod) bool {
		w := status(p, "c").State.Waiting
		return w != nil && w.Reason == "CreateContainerConfigError"
	})
	msg := status(p, "c").State.Waiting.Message
	suffix := fmt.Sprintf("(pod: \"%s_%s(%s)\", container: c)", p.Name, ns, p.UID)
	if !strings.HasPrefix(msg, "container has runAsNonRoot and image will run as root") ||
		!strings.Contains(msg, suffix) {
		t.Errorf("got message %q", msg)
	}
	// A kubelet would reject the image with a user name, because it does not know the UID.
	for image, want := range map[string]string{number: "1234\n3000\n", name: "65534\n3000\n"} {
		p := create(t, kube, ns, pod("other", "id -u; id -g", nonRoot(image), func(p *corev1.Pod) {
			p.Spec.SecurityContext.RunAsGroup = new(int64(3000))
		}))
		await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
		if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != want {
			t.Errorf("%s: got user and group %q, want %q", image, got, want)
		}
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, 30*time.Second)
	}
}
