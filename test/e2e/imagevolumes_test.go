//test:lane test-docker
package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// pushLayers adds an image without a command. Each regular file has its own name as its content.
func (r *testRegistry) pushLayers(t *testing.T, repository string, layers ...[]tar.Header) string {
	image, err := mutate.ConfigFile(empty.Image,
		&v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, Author: r.host, RootFS: v1.RootFS{Type: "layers"}})
	must(t, err)
	for _, entries := range layers {
		var data bytes.Buffer
		w := tar.NewWriter(&data)
		for _, h := range entries {
			if h.Mode = 0o755; h.Typeflag == 0 && !strings.HasSuffix(h.Name, "/") && !strings.Contains(h.Name, ".wh.") {
				h.Size = int64(len(h.Name))
			}
			must(t, w.WriteHeader(&h))
			_, err := w.Write([]byte(h.Name[:h.Size]))
			must(t, err)
		}
		must(t, w.Close())
		layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(data.Bytes())), nil
		})
		must(t, err)
		image, err = mutate.AppendLayers(image, layer)
		must(t, err)
	}
	tag, err := name.NewTag(r.host + "/" + repository + ":1")
	must(t, err)
	must(t, remote.Write(tag, image, remote.WithAuth(&authn.Basic{Username: "u", Password: "right"})))
	t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), tag.String()) }) // fails if no pod has pulled it
	return tag.String()
}

func TestImageVolumes(t *testing.T) {
	t.Parallel()
	ns, r := namespace(t, kube), newTestRegistry(t)
	putLogin(t, ns, "login", r.host, "right")
	twice := []tar.Header{{Name: "etc/"}, {Name: "etc/hosts"}}
	image := r.pushLayers(t, "data", twice,
		[]tar.Header{
			{Name: "gone"}, {Name: "dir/"}, {Name: "dir/old"}, {Name: "out", Typeflag: tar.TypeSymlink, Linkname: "/etc"},
			{Name: "zero", Typeflag: tar.TypeChar, Devmajor: 1, Devminor: 5},
		},
		[]tar.Header{{Name: ".wh.gone"}, {Name: "dir/"}, {Name: "dir/.wh..wh..opq"}, {Name: "dir/new"}}, twice)
	start := func(name, subPath, secret string, opts ...option) *corev1.Pod {
		p := pod(name, obedient)
		p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: secret}}
		p.Spec.Volumes = []corev1.Volume{{Name: "data"}, emptyDir("scratch")}
		p.Spec.Volumes[0].Image = &corev1.ImageVolumeSource{Reference: image}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{
			{Name: "data", MountPath: "/data"}, {Name: "data", MountPath: "/part", SubPath: subPath},
		}
		for _, o := range opts {
			o(p)
		}
		return create(t, kube, ns, p)
	}
	inSandbox := func(p *corev1.Pod) {
		sandboxed(p)
		// gVisor starts within the container's CPU weight, and the containers of all test clusters compete with it.
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("100m")}
	}
	nested := func(p *corev1.Pod) {
		p.Spec.Containers[0].VolumeMounts[1] = corev1.VolumeMount{Name: "scratch", MountPath: "/data/" + p.Name}
	}
	users := []*corev1.Pod{start("one", "dir", "login"), start("two", "dir", "login", inSandbox)}
	var copies []string
	for i, p := range users {
		users[i] = await(t, kube, p, time.Minute, "ready", ready)
		dir, err := os.Readlink(inputs.In(podfiles.Dir(translate.AllocID(&users[i].Status))).ImageVolume("data"))
		must(t, err)
		copies = append(copies, dir)
	}
	if copies[0] != copies[1] {
		t.Errorf("the pods have the copies %q", copies)
	}

	// None of these may get the files, or change them for the others.
	stranger := await(t, kube, start("stranger", "", "none"), time.Minute, "refused", waits("ImagePull", "volume data"))
	awaitEventWith(t, kube, stranger, "Failed", fmt.Sprintf("Failed to pull image %q: volume data", image))
	for _, p := range []*corev1.Pod{start("escape", "out", "login"), start("missing", "none", "login")} {
		remove(t, kube, await(t, kube, p, time.Minute, "refused", waits("", "subPath")), nil)
	}
	for _, p := range []*corev1.Pod{start("nested", "", "login", nested), start("boxed", "", "login", nested, inSandbox)} {
		remove(t, kube, await(t, kube, p, time.Minute, "tried", func(p *corev1.Pod) bool {
			s := status(p, "c")
			return s.ContainerID != "" || s.State.Waiting != nil && s.State.Waiting.Message != ""
		}), nil)
	}

	if got, _, _ := execIn(t, users[0], "c", nil, "head", "-c", "1", "/data/zero"); got != "" {
		t.Error("the image's device works")
	}
	for _, p := range users {
		got, _, _ := execIn(t, p, "c", nil, "sh", "-c",
			"cd /data; touch x /part/y; echo $(find . | sort) $(cat etc/hosts) $(cat /part/*)")
		if want := ". ./dir ./dir/new ./etc ./etc/hosts ./out ./zero etc/hosts dir/new\n"; got != want {
			t.Errorf("%s: got %q, want %q", p.Name, got, want)
		}
		remove(t, kube, p, nil)
		awaitNoJob(t, nomad, jobID(cluster, p), time.Minute)
	}
	eventually(t, time.Minute, "the copy is collected", func() error {
		if _, err := os.Stat(copies[0]); err == nil {
			return os.ErrExist
		}
		return nil
	})
}

// Nomad starts the task once if the pull is short. A long pull needs the sleeper, and still ends well.
//
//test:lane e2e-alone
func TestShortPull(t *testing.T) {
	ns, r := namespace(t, kube), newTestRegistry(t)
	putLogin(t, ns, "login", r.host, "right")
	containers := func(p *corev1.Pod, since time.Time) int {
		return len(strings.Fields(runDocker(t, cluster, "events", "--format={{.Action}}", "--filter=event=start",
			"--filter=container=c-"+translate.AllocID(&p.Status), "--since="+since.Format(time.RFC3339),
			fmt.Sprint("--until=", time.Now().Unix()+1))))
	}
	begun := time.Now()
	p := wantVersion(t, create(t, kube, ns, fromImage("short", r.push(t, "short", "one"), "login")), "one")
	if n := containers(p, begun); n != 1 {
		t.Errorf("Docker has started %d containers for a short pull", n)
	}
	image := r.push(t, "long", "two")
	r.paused.Lock()
	time.AfterFunc(5*time.Second, r.paused.Unlock)
	p = wantVersion(t, create(t, kube, ns, fromImage("long", image, "login")), "two")
	if n := containers(p, begun); n != 2 {
		t.Errorf("Docker has started %d containers for a long pull", n)
	}
}
