package e2e

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/efidisk"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// fromDisk boots a VM from a disk image. The pod is ready when the guest agent responds. The annotations are pairs of
// keys and values.
func fromDisk(image string, annotations ...string) option {
	return func(p *corev1.Pod) {
		p.Annotations = map[string]string{translate.AnnotationVMReady: "agent"}
		for i := 0; i < len(annotations); i += 2 {
			p.Annotations[annotations[i]] = annotations[i+1]
		}
		p.Spec.Containers[0].Image, p.Spec.Containers[0].ReadinessProbe = image, nil
	}
}

func cpu(request string) option {
	return func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Requests[corev1.ResourceCPU] = resource.MustParse(request)
	}
}

// inUse reports whether an image in the client's cache is locked, so that the agent does not delete it.
func inUse(t *testing.T, path string) bool {
	t.Helper()
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	err = unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err != nil && !errors.Is(err, unix.EWOULDBLOCK) {
		t.Fatal(err)
	}
	return err != nil
}

// A VM boots from an image that the client downloads and checks. A second pod uses the image in the client's cache. The
// image stays locked while VMs use it.
//
//test:lane e2e-long
func TestVirtualMachineFromURL(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	var requests atomic.Int32
	files := http.FileServer(http.Dir(devcluster.VMImageDir))
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		requests.Add(1)
		files.ServeHTTP(w, r)
	}))
	defer web.Close()
	data, err := os.ReadFile(devcluster.VMImagePath)
	if err != nil {
		t.Fatal(err)
	}
	sum := fmt.Sprintf("%x", sha256.Sum256(data))
	cached := filepath.Join(cluster.ImageCache(), "images", "sha256-"+sum)
	boot := func(name string, opts ...option) *corev1.Pod {
		start := time.Now()
		p := create(t, kube, ns, vmPod(name, fromDisk(web.URL+"/demo.img",
			translate.AnnotationImageChecksum, "sha256:"+sum), cpu("100m"), func(p *corev1.Pod) {
			for _, o := range opts {
				o(p)
			}
		}))
		p = await(t, kube, p, 180*time.Second, "ready", ready)
		t.Logf("%s: ready after %.1f s", name, time.Since(start).Seconds())
		return p
	}
	p := boot("vm", cpu("1100m"), func(p *corev1.Pod) {
		p.Annotations[translate.AnnotationVMCPUTopology] = "2,1,1"
		p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{
			corev1.ResourceEphemeralStorage: resource.MustParse("100Mi"),
		}
	})
	out, _, _ := execIn(t, p, "c", nil, "sh", "-c", "cat /sys/block/vda/size; "+
		"grep 'physical id' /proc/cpuinfo | sort -u | wc -l; cat /sys/block/vda/serial; echo; "+
		"dd if=/dev/zero of=/dev/vda bs=1M seek=50 count=1 2>/dev/null && sync && echo written")
	if want := fmt.Sprintf("%d\n2\nroot\nwritten\n", 100<<20/512); out != want {
		t.Errorf("the disk and the CPUs: got %q, want %q", out, want)
	}
	if n := requests.Load(); n != 1 {
		t.Errorf("got %d requests for the first pod, want 1", n)
	}
	if !inUse(t, cached) {
		t.Error("the image of a running VM is not locked")
	}
	second := boot("again")
	if n := requests.Load(); n != 1 {
		t.Errorf("got %d requests for two pods, want 1", n)
	}
	for _, image := range []string{devcluster.VMImagePath, cached} {
		if after, err := os.ReadFile(image); err != nil || !bytes.Equal(after, data) {
			t.Errorf("%s has changed (error: %v)", image, err)
		}
	}
	for _, p := range []*corev1.Pod{p, second} {
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, 60*time.Second)
	}
}

// diskImage creates a container image with these files, whose keys are paths. It deletes the image at the end of the
// test.
func diskImage(t *testing.T, name string, files map[string][]byte) string {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for path, data := range files {
		// In KubeVirt's images, the disks belong to the user of qemu.
		header := &tar.Header{Name: path, Typeflag: tar.TypeReg, Mode: 0o440, Uid: 107, Gid: 107, Size: int64(len(data))}
		if err := w.WriteHeader(header); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(data); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	image := "disks.example.org/" + name + ":1"
	if err := cluster.ImportImage(t.Context(), image, &buf); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.RemoveImage(context.Background(), image) }) // fails if a pod still uses it
	return image
}

// A VM boots from a disk in a container image. The client's cache has only one copy of a disk, whatever image it is
// from, and even if it is compressed there.
//
//test:lane e2e-long test-docker
func TestVirtualMachineFromContainerImage(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	data, err := os.ReadFile(devcluster.VMImagePath)
	if err != nil {
		t.Fatal(err)
	}
	data[440]++ // the disk signature, so that other tests do not have this image in the cache
	image := diskImage(t, ns, map[string][]byte{"disk/demo.img": data})
	two := diskImage(t, ns+"-two", map[string][]byte{"disk/a": []byte("a"), "disk/b": []byte("b"),
		"boot/demo.img": gzipped(t, data)})
	cached := filepath.Join(cluster.ImageCache(), "images", fmt.Sprintf("sha256-%x", sha256.Sum256(data)))
	for _, tc := range []struct {
		name string
		opt  option
	}{
		{"first", fromDisk(image)},
		{"by-path", fromDisk(two, translate.AnnotationVMImagePath, "/boot/demo.img")},
	} {
		start := time.Now()
		p := create(t, kube, ns, vmPod(tc.name, tc.opt, cpu("100m")))
		p = await(t, kube, p, 180*time.Second, "ready", ready)
		t.Logf("%s: ready after %.1f s", tc.name, time.Since(start).Seconds())
		if st := status(p, "c"); st.Image != p.Spec.Containers[0].Image || st.RestartCount != 0 {
			t.Errorf("%s: got %+v, want the image of the pod's spec and no restarts", tc.name, st)
		}
		if !inUse(t, cached) {
			t.Errorf("%s: the image in the cache is not locked", tc.name)
		}
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, 60*time.Second)
	}
	if have, err := os.ReadFile(cached); err != nil || !bytes.Equal(have, data) {
		t.Errorf("the image in the cache differs from the disk (error: %v)", err)
	}
}

func gzipped(t *testing.T, data []byte) []byte {
	t.Helper()
	var buf bytes.Buffer
	w, _ := gzip.NewWriterLevel(&buf, gzip.BestSpeed) // the level is valid
	_, err := w.Write(data)
	must(t, errors.Join(err, w.Close()))
	return buf.Bytes()
}

// A VM boots from the compressed VMDK disk of an OVA in imagePaths.
//
//test:lane e2e-heavy
func TestVirtualMachineFromOVA(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	ova := filepath.Join(devcluster.VMImageDir, ns+".ova")
	defer os.Remove(ova)
	export := exec.CommandContext(t.Context(), "sh", "-ec", `qemu-img convert -f raw -O vmdk "$0" a.vmdk; gzip -1 a.vmdk
		echo '<Envelope/>' >a.ovf; tar -cf "$1" a.ovf a.vmdk.gz`, devcluster.VMImagePath, ova)
	export.Dir, export.Stderr = t.TempDir(), t.Output()
	must(t, export.Run())
	p := await(t, kube, create(t, kube, ns, vmPod("vm", fromDisk(ova), cpu("100m"))), 180*time.Second, "ready", ready)
	awaitEventWith(t, kube, p, "Unpacking", "an OVA")
	awaitEventWith(t, kube, p, "Converting", "a VMDK disk")
	remove(t, kube, p, nil)
	awaitGone(t, kube, p, 60*time.Second)
}

// A pod whose disk image has an error waits with the reasons and events of a failed image pull. The message names the
// error.
//
//test:lane e2e-heavy
func TestVirtualMachineImageErrors(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	web := httptest.NewServer(http.FileServer(http.Dir(devcluster.VMImageDir)))
	defer web.Close()
	armDisk := efidisk.New(t, "BOOTAA64.EFI")
	armServer := httptest.NewServer(http.FileServer(http.Dir(filepath.Dir(armDisk))))
	defer armServer.Close()
	armImage := "disks.example.org/" + ns + "-arm:1"
	onClientMachine(t, `cd "$1"; tar -cf layer.tar -T /dev/null
		printf '{"architecture": "arm64", "os": "linux", "config": {}, "rootfs": {"type": "layers", "diff_ids": ["sha256:%.64s"]}}' \
			"$(sha256sum layer.tar)" >config.json
		printf '[{"Config": "config.json", "RepoTags": ["%s"], "Layers": ["layer.tar"]}]' "$2" >manifest.json
		tar -c * | docker load`, t.TempDir(), armImage)
	defer onClientMachine(t, `docker rmi "$1"`, armImage)
	pods := map[string]*corev1.Pod{}
	cases := []struct {
		name string
		opt  option
		want []string
	}{
		{"checksum", fromDisk(web.URL+"/demo.img", translate.AnnotationImageChecksum, "sha256:"+strings.Repeat("0", 64)),
			[]string{"the checksum is sha256:", "nomad-kubelet.io/image-checksum"}},
		{"not-found", fromDisk(web.URL + "/none.img"), []string{"404 Not Found"}},
		{"no-disk", fromDisk(web.URL + "/"), []string{"is not a disk image", "a web page"}},
		{"no-file", fromDisk(diskImage(t, ns+"-none", map[string][]byte{"else/demo.img": []byte("x")})),
			[]string{"no file below /disk", "nomad-kubelet.io/vm-image-path", "nomad-sandbox"}},
		{"two-files", fromDisk(diskImage(t, ns+"-two", map[string][]byte{"disk/a": []byte("x"), "disk/b": []byte("x")})),
			[]string{"2 files below /disk", "nomad-kubelet.io/vm-image-path"}},
		{"text", fromDisk(diskImage(t, ns+"-text", map[string][]byte{"disk/a": []byte("<html>")})),
			[]string{"/disk/a in the container image", "is not a disk image"}},
		{"too-large", func(p *corev1.Pod) {
			fromDisk(diskImage(t, ns+"-large", map[string][]byte{"disk/a": gzipped(t, make([]byte, 80<<20))}))(p)
			p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{
				corev1.ResourceEphemeralStorage: resource.MustParse("8Mi"),
			}
		}, []string{"more than the disk's 8 MiB when it is unpacked", "ephemeral-storage"}},
		{"arm-disk", fromDisk(armServer.URL + "/" + filepath.Base(armDisk)), []string{"boot loader is for arm64"}},
		{"arm-image", fromDisk(armImage), []string{"the container image is for arm64"}},
		{"no-image", fromDisk("127.0.0.1:1/none/none:1"), []string{"connection refused"}},
		{"private", fromDisk(strings.Replace(web.URL, "127.0.0.1", "localhost", 1) + "/demo.img"),
			[]string{"is not public", "hostAccess.imageHosts"}},
	}
	for _, tc := range cases {
		pods[tc.name] = create(t, kube, ns, vmPod(tc.name, tc.opt, cpu("10m")))
	}
	for _, tc := range cases {
		p := pods[tc.name]
		p = await(t, kube, p, 120*time.Second, "waiting for its image", func(p *corev1.Pod) bool {
			w := status(p, "c").State.Waiting
			return w != nil && strings.Contains(w.Reason, "Pull")
		})
		w := status(p, "c").State.Waiting
		for _, want := range tc.want {
			if !strings.Contains(w.Message, want) {
				t.Errorf("%s: got message %q, want it to contain %q", tc.name, w.Message, want)
			}
		}
		if p.Status.Phase != corev1.PodPending {
			t.Errorf("%s: got phase %s, want Pending", tc.name, p.Status.Phase)
		}
		if message := awaitEvent(t, kube, p, "Failed"); !strings.Contains(message, tc.want[0]) {
			t.Errorf("%s: got event %q, want it to contain %q", tc.name, message, tc.want[0])
		}
		t.Logf("%s: %s: %s", tc.name, w.Reason, w.Message)
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, 30*time.Second)
	}
}
