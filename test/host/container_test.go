package host

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/devimage"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// startLimit limits the start of the cluster. Here, even the API server runs on the emulated CPUs.
const startLimit = 25 * time.Minute

// TestContainer runs dev up --container with cgroup v2, as a user without root. It needs no other test. Its network
// has no route to the outside, so make must first fill the cache of the image.
func TestContainer(t *testing.T) {
	image := devimage.Build(t)
	t.Chdir(t.TempDir())
	// The VM gets Docker's directory as a disk, because it would need many minutes to load the image.
	run(t, "mke2fs", "-q", "-t", "ext4", "-d", devimage.DataRoot, "docker.img", "12G")
	boot(t, testbed.Reserve(t), "-m", "6144", "-drive", "file=docker.img,format=raw,if=virtio,cache=unsafe")
	awaitBoot(t, "")
	out := run(t, onVM(`systemctl stop nomad docker.socket docker; mount /dev/vdb /var/lib/docker; systemctl start docker
		useradd -m -G docker user; install release/nomad-kubelet /usr/local/bin
		docker info -f 'Linux {{.KernelVersion}}, Docker {{.ServerVersion}}, cgroup v{{.CgroupVersion}} {{.CgroupDriver}}'
		`)...)
	if t.Log(out); !strings.HasSuffix(out, "cgroup v2 systemd") {
		t.Fatal("want cgroup v2 with Docker's driver systemd")
	}
	asUser := func(script string) string {
		return "runuser -u user -- sh -e <<'END'\ncd; export KUBECONFIG=.dev/kubeconfig PATH=.dev/run/bin:$PATH\n" +
			script + "\nEND"
	}
	t.Cleanup(func() {
		if t.Failed() {
			logs, _ := try(onVM("cd /var/lib/docker/volumes/*/_data/container/.dev/logs; tail -n 30 *")...)
			t.Log(logs)
		}
	})

	// The start takes longer than one command may.
	run(t, onVM(asUser(fmt.Sprintf(`{ nomad-kubelet dev up --container --no-taints --image %s --timeout %s || echo FAILED
		echo ENDED; } </dev/null >log 2>&1 &`, image, startLimit)))...)
	testbed.Eventually(t, startLimit, "dev up has ended", func() (err error) {
		// Each login takes CPU time from the start.
		out, err = try(onVM(`cd ~user; timeout 240 sh -c 'until grep -qs ENDED log; do sleep 5; done' || true
			cat log; grep -q ENDED log`)...)
		return err
	})
	if t.Log(out); strings.Contains(out, "FAILED") {
		t.FailNow()
	}

	run(t, onVM(asUser(`kubectl run web --image=busybox:1.36 --override-type=strategic \
		--overrides='{"spec": {"resources": {"limits": {"memory": "100Mi"}},
			"containers": [{"name": "web", "resources": {"limits": {"memory": "64Mi"}}}]}}' \
		-- httpd -f -p 0.0.0.0:80 -h /etc
		kubectl expose pod web --port=80`))...)
	awaitOnVM(t, "the pod is Ready", asUser(
		"kubectl wait --for=condition=Ready pod/web --timeout=2m || { kubectl describe pod web; false; }"),
		"pod/web condition met")
	awaitOnVM(t, "the pod has its limit, and answers behind its Service", asUser(
		"kubectl exec web -- sh -c 'cat /sys/fs/cgroup/memory.max; wget -qO- http://web/hostname'"),
		"67108864\nweb")
	awaitOnVM(t, "the pod's cgroup is below the container's",
		"cat /sys/fs/cgroup/system.slice/docker-$(docker ps -q --no-trunc).scope/nomad.slice/pod_*/memory.max", "104857600")
	t.Log(run(t, onVM("cat /proc/$(pgrep -x httpd)/cgroup")...))
	t.Log(run(t, onVM(asUser("nomad-kubelet dev down"))...))
	awaitOnVM(t, "nothing is left",
		"docker ps -aq; docker volume ls -q; find /sys/fs/cgroup/system.slice -name 'docker-*'; pgrep -x httpd || true", "")
}
