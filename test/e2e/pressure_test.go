//test:lane test-docker
package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The cluster of this test lives on a tmpfs, which the test shrinks until bytes and inodes are short. The thresholds
// are so high that no write fails, and that Nomad's own garbage collection does nothing.
//
//test:lane e2e-clusters
func TestDiskPressure(t *testing.T) {
	t.Parallel()
	const mi, minFree, minInodes = 1 << 20, 1 << 30, 100_000
	var disk string
	h := newTestCluster(t, func(o *devcluster.Options) {
		disk, o.NoDocker = filepath.Dir(o.Dir), false
		must(t, unix.Mount("tmpfs", disk, "tmpfs", 0, "size=8g,nr_inodes=1m,mode=755")) // the slot unmounts it
		o.APIServerFlags = append(o.APIServerFlags, "--feature-gates=ImageVolume=true")
		o.Configure = func(c *config.Config) {
			c.HealthAddress = healthAddress(*o)
			c.DiskPressure = config.DiskPressure{
				MinFree: minFree, MinFreeInodes: minInodes,
				TransitionPeriod: metav1.Duration{Duration: 8 * time.Second},
			}
			// With a fixed accelerator, nomad-kubelet starts no VM to test KVM.
			c.VirtualNodes[0].Runtimes["nomad-vm"] = translate.Runtime{
				Driver: translate.DriverQemu, Config: map[string]any{"accelerator": "tcg"},
			}
		}
	})
	ns := namespace(t, h.kube)
	_, err := h.kube.SchedulingV1().PriorityClasses().Create(t.Context(),
		&schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "high"}, Value: 1000}, metav1.CreateOptions{})
	must(t, err)
	class := func(name string) option { return func(p *corev1.Pod) { p.Spec.PriorityClassName = name } }
	start := func(name, script string, opts ...option) *corev1.Pod {
		return create(t, h.kube, ns, pod(name, "set -e; "+script+"; echo written; sleep 600", append(opts,
			func(p *corev1.Pod) {
				p.Spec.TerminationGracePeriodSeconds, p.Spec.Volumes = new(int64(600)), []corev1.Volume{emptyDir("v")}
				p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
			})...))
	}
	write := func(mb int, file string) string { return fmt.Sprintf("dd if=/dev/zero bs=1M count=%d of=%s", mb, file) }
	// Only its writable layer, its volume and a deleted file together make "hog" larger than "files".
	hog := start("hog", write(15, "/f")+"; "+write(15, "/v/f")+"; "+write(30, "/g")+"; exec 3</g; rm /g")
	files := start("files", write(40, "/f")+"; seq 4000 | xargs touch")
	done := start("done", write(60, "/v/f")+"; exit")
	spared := []*corev1.Pod{
		start("important", write(70, "/f"), class("high")),
		start("requested", write(70, "/v/f")+"; cd /v; seq 500 | xargs touch", func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"ephemeral-storage": resource.MustParse("100Mi")}
		}),
	}
	r := newTestRegistry(t)
	open := httptest.NewServer(r.store)
	defer open.Close()
	pulled := strings.Replace(r.push(t, "unused", "one"), r.host, open.Listener.Addr().String(), 1)
	await(t, h.kube, create(t, h.kube, ns, fromImage("pulls", pulled)), 2*time.Minute, "done", phase(corev1.PodSucceeded))
	must(t, h.ImportImage(t.Context(), "preloaded:1", bytes.NewReader(make([]byte, 1024))))
	done = await(t, h.kube, done, 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))
	for _, p := range append(spared, hog, files) {
		await(t, h.kube, p, 2*time.Minute, "ready", ready)
		eventually(t, time.Minute, p.Name+" has written its files", func() error {
			if log := logs(t, h.kube, p, &corev1.PodLogOptions{}); !strings.Contains(log, "written") {
				return fmt.Errorf("got the log %q", log)
			}
			return nil
		})
	}

	// The bytes suffice again without "done" and "hog", and the inodes without "files".
	leave := func(bytes, inodes uint64) {
		var st unix.Statfs_t
		must(t, unix.Statfs(disk, &st))
		must(t, unix.Mount("", disk, "", unix.MS_REMOUNT, fmt.Sprintf("size=%d,nr_inodes=%d",
			(st.Blocks-st.Bfree)*uint64(st.Bsize)+bytes, st.Files-st.Ffree+inodes)))
	}
	leave(minFree-75*mi, minInodes-2000)
	shrunk := time.Now()
	await(t, h.kube, hog, time.Minute, "being evicted", func(p *corev1.Pod) bool { return p.Status.Reason == "Evicted" })
	t.Logf("the first eviction began after %.1f s", time.Since(shrunk).Seconds())
	if hasImage(t, h.Cluster, pulled) || !hasImage(t, h.Cluster, "preloaded:1") {
		t.Errorf("want only the pulled image deleted before an eviction:\n%s", runDocker(t, h.Cluster, "images"))
	}
	late := start("late", "true")
	awaitEventWith(t, h.kube, late, "FailedPlacement", "has disk pressure")
	must(t, h.hasMetric(`nomad_kubelet_clients_with_disk_pressure{node="nomad"} 1`))
	critical := start("critical", "true", class("system-cluster-critical"))

	gone := []*corev1.Pod{done}
	for p, want := range map[*corev1.Pod]string{
		hog:   "The node was low on resource: ephemeral-storage. Threshold quantity: 1Gi, available: ",
		files: "The node was low on resource: inodes. Threshold quantity: 100k, available: ",
	} {
		p = await(t, h.kube, p, time.Minute, "failed", phase(corev1.PodFailed))
		t.Logf("%s: %s", p.Name, p.Status.Message)
		if p.Status.Reason != "Evicted" || !strings.HasPrefix(p.Status.Message, want) ||
			conditionOf(p, corev1.DisruptionTarget).Status != corev1.ConditionTrue {
			t.Errorf("got %s, want Evicted, DisruptionTarget and %q", toJSON(t, p.Status), want)
		}
		awaitEventWith(t, h.kube, p, "Evicted", want)
		gone = append(gone, p)
	}
	t.Logf("both pods had failed after %.1f s", time.Since(shrunk).Seconds())

	await(t, h.kube, late, time.Minute, "ready", ready)
	t.Logf("the waiting pod was ready after %.1f s", time.Since(shrunk).Seconds())
	must(t, h.hasMetric(`nomad_kubelet_clients_with_disk_pressure{node="nomad"} 0`))
	node := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: devcluster.VirtualNode, UID: devcluster.VirtualNode}}
	awaitEventWith(t, h.kube, node, "ClientHasDiskPressure", "dev-client gets no new pods")
	awaitEventWith(t, h.kube, node, "ClientHasNoDiskPressure", "dev-client gets new pods again")
	for _, p := range append(spared, critical) {
		await(t, h.kube, p, 30*time.Second, "ready", ready)
	}
	if message, err := findEvent(t, h.kube, critical, "FailedPlacement", ""); err == nil {
		t.Errorf("the critical pod had to wait: %s", message)
	}
	for _, p := range gone {
		dir := filepath.Join(filepath.Dir(h.ImageCache()), "alloc", translate.AllocID(&p.Status))
		if _, err := os.Stat(dir); err == nil {
			t.Errorf("the files of %s are still in %s", p.Name, dir)
		}
	}
	awaitNoLogs(t, done)

	// Now no eviction can end the shortage. Only the pod whose claim is too large and grows must go.
	withClaim := func(name, size, script string) *corev1.Pod {
		_, err := h.kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), newClaim(name, size), metav1.CreateOptions{})
		must(t, err)
		return create(t, h.kube, ns, pod(name, write(2, "/data/f")+"; "+script, mountClaim(name)))
	}
	const grow = "while sleep 1; do head -c 9000 /dev/zero >>/data/f; done"
	writer := withClaim("writer", "1Mi", grow)
	spared = append(spared, late, withClaim("rests", "1Mi", "sleep 600"), withClaim("within", "1Gi", grow))
	for _, p := range append(spared, writer) {
		await(t, h.kube, p, time.Minute, "ready", ready)
	}
	leave(minFree/2, 2*minInodes)
	writer = await(t, h.kube, writer, 2*time.Minute, "failed", phase(corev1.PodFailed))
	if !strings.Contains(writer.Status.Message, `Its claim "writer" was above its size of 1Mi`) {
		t.Errorf("got the message %q", writer.Status.Message)
	}
	awaitEventWith(t, h.kube, node, "EvictionCannotHelp", "dev-client keeps its pods")
	for _, p := range spared {
		await(t, h.kube, p, 30*time.Second, "ready", ready)
	}
	// An image volume does not take the reserve.
	unpacks := create(t, h.kube, ns, pod("unpacks", "true", class("system-cluster-critical"), func(p *corev1.Pod) {
		p.Spec.Volumes = []corev1.Volume{{Name: "v"}}
		p.Spec.Volumes[0].Image = &corev1.ImageVolumeSource{Reference: image}
		p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
	}))
	awaitEventWith(t, h.kube, unpacks, "Failed", "apart from the reserve of diskPressure")
	if kept, _ := filepath.Glob(filepath.Join(h.ImageCache(), "../nomad-kubelet-volumes/*/f")); len(kept) != 3 {
		t.Errorf("got the files %q, want one in each of 3 claims", kept)
	}
}

// hasMetric returns nil if nomad-kubelet reports a series with a value.
func (h *testCluster) hasMetric(line string) error {
	resp, err := http.Get("http://" + healthAddress(h.opts) + "/metrics")
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err == nil && !strings.Contains(string(text), line+"\n") {
		err = fmt.Errorf("the metrics lack %s", line)
	}
	return err
}
