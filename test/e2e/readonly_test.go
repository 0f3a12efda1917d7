package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

// A reader creates no working directory, and waits for its subPath. It then has ::1 as its only IPv6 address, and a
// mount in its token's volume. Only runc opens the harmless device 1:5 in the claim.
//
//test:lane default test-vm-pods
func TestReaderOfClaim(t *testing.T) {
	withEachRuntime(t, func(t *testing.T, ns string, runtime option) {
		claim := newClaim("data", "1Mi")
		claim.Spec.AccessModes[0] = corev1.ReadOnlyMany
		createClaim(t, ns, claim)
		const script = `echo page >/var/run/secrets/kubernetes.io/serviceaccount/www/index.html
			httpd -p '[::1]:8080' -h /www; wget -qO- 'http://[::1]:8080'; ip -o -6 address | awk '{ print $2, $4 }'
			touch /data/x 2>/dev/null; ls /data; head -c 1 /data/zero 2>/dev/null | wc -c`
		p := create(t, kube, ns, pod("reader", script, runtime,
			mountClaim("data", func(m *corev1.VolumeMount) { m.SubPath = "part" }), func(p *corev1.Pod) {
				p.Spec.AutomountServiceAccountToken = new(true)
				p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(2000))}
				p.Spec.Volumes = append(p.Spec.Volumes, emptyDir("www"))
				p.Spec.Containers[0].VolumeMounts = append(p.Spec.Containers[0].VolumeMounts,
					corev1.VolumeMount{Name: "www", MountPath: "/www", ReadOnly: true},
					corev1.VolumeMount{Name: "www", MountPath: "/var/run/secrets/kubernetes.io/serviceaccount/www"})
			}))
		lost := create(t, kube, ns, pod("lost", "true", runtime, mountClaim("data"), func(p *corev1.Pod) {
			p.Spec.Containers[0].WorkingDir = "/data/work"
		}))
		lost = await(t, kube, lost, sandboxStart, "failed", phase(corev1.PodFailed))
		if end := status(lost, "c").State.Terminated; end == nil || end.Reason != "StartError" {
			t.Errorf("want StartError for a missing working directory\n%s", describe(lost))
		}
		await(t, kube, p, sandboxStart, "waiting", waits("CreateContainerConfigError", "the volume is read-only"))
		_, dir := volumeOf(t, ns, "data")
		if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
			t.Fatalf("the claim has %v (error: %v)", entries, err)
		}
		next := filepath.Join(dir, "next")
		must(t, errors.Join(os.Mkdir(next, 0o777), unix.Mknod(next+"/zero", unix.S_IFCHR|0o666, int(unix.Mkdev(1, 5))),
			os.Rename(next, filepath.Join(dir, "part"))))
		p = await(t, kube, p, sandboxStart, "finished", phase(corev1.PodSucceeded))
		want := "page\nlo ::1/128\nzero\n1\n"
		if p.Spec.RuntimeClassName != nil && !*vmPods { // a guest opens its own device
			want = "page\nlo ::1/128\nzero\n0\n"
		}
		if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

// Of two spellings of a mount path, the last one counts, as on a kubelet. It does not get the other one's subPath.
func TestSecondSpellingOfMountPath(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	createClaim(t, ns, newClaim("own", "1Mi"))
	hidden := func(m *corev1.VolumeMount) {
		m.Name, m.MountPath, m.SubPath, m.ReadOnly = "own", "/data/", "made", true
	}
	p := pod("p", "! touch /data/file", mountClaim("own", hidden), mountClaim("data"))
	p.Spec.Volumes[0].Name, p.Spec.Volumes[1].PersistentVolumeClaim.ReadOnly = "own", true
	p = await(t, kube, create(t, kube, ns, p), sandboxStart, "succeeded", phase(corev1.PodSucceeded))
	awaitEventWith(t, kube, p, "Approximated", "the mount at /data hides it")
	_, dir := volumeOf(t, ns, "data")
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("the read-only claim has %v (error: %v)", entries, err)
	}
}
