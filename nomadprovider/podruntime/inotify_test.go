package podruntime

import (
	"os"
	"os/exec"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// With cgroup v2, each containerd shim holds an inotify instance, and the usual limit ends at about 58 pods.
func TestWaitsWithoutInotify(t *testing.T) {
	need.Root(t)
	if os.Getenv("WITHOUT_INOTIFY") == "" {
		cmd := exec.Command("unshare", "--map-root-user", "--mount", "sh", "-ec",
			`echo 0 >/proc/sys/user/max_inotify_instances; mount -t tmpfs run /run; WITHOUT_INOTIFY=1 "$@"`,
			"sh", os.Args[0], "-test.run=^"+t.Name()+"$")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	runs := podruns.Dir(t.TempDir())
	if err := podfiles.Prepare(); err != nil {
		t.Fatal(err)
	}
	time.AfterFunc(50*time.Millisecond, func() { _ = os.Mkdir(podfiles.Dir("allocation"), 0o700) })
	if err := podfiles.Await(t.Context(), "allocation"); err != nil {
		t.Errorf("waiting for volumes: %v", err)
	}
	time.AfterFunc(50*time.Millisecond, func() { _ = runs.Allow("name", "id") })
	if ok, err := runs.Await("name", "id", time.Minute); !ok {
		t.Errorf("the start is not allowed (error: %v)", err)
	}
}
