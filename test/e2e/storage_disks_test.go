package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/abandoned"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// sizedClaim returns a claim with an enforced size. It creates the StorageClass if necessary.
func sizedClaim(t *testing.T, name, size string) *corev1.PersistentVolumeClaim {
	t.Helper()
	class := &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "nomad-sized-volume"}, Provisioner: translate.CSIDriverHostVolume,
		Parameters: map[string]string{volumesize.Parameter: "true"}, AllowVolumeExpansion: new(true),
		VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
	}
	_, err := kube.StorageV1().StorageClasses().Create(t.Context(), class, metav1.CreateOptions{})
	if !apierrors.IsAlreadyExists(err) {
		must(t, err)
	}
	c := newClaim(name, size)
	c.Spec.StorageClassName = &class.Name
	return c
}

// diskTest is a test with the local claim "data".
type diskTest struct {
	storage
	t  *testing.T
	ns string
}

func (s storage) newDisk(t *testing.T, c *corev1.PersistentVolumeClaim) diskTest {
	d := diskTest{s, t, namespace(t, kube)}
	createClaim(t, d.ns, c)
	return d
}

func (d diskTest) use(name string, opts ...option) *corev1.Pod {
	d.t.Helper()
	return d.run(d.t, d.ns, pod(name, obedient, append([]option{mountClaim("data")}, opts...)...))
}

func (d diskTest) end(p *corev1.Pod) {
	d.t.Helper()
	remove(d.t, kube, p, nil)
	awaitGone(d.t, kube, p, time.Minute)
}

// expect runs a script in the claim, and compares the words of its output.
func (d diskTest) expect(p *corev1.Pod, script, want string) {
	d.t.Helper()
	out, problems, code := execIn(d.t, p, "c", nil, "sh", "-ec", "cd /data; "+script)
	if got := strings.Join(strings.Fields(out), " "); got != want || code != 0 {
		d.t.Errorf("pod %s: %s: got %q and code %d, want %q: %s", p.Name, script, got, code, want, problems)
	}
}

func (d diskTest) claim() *corev1.PersistentVolumeClaim {
	c, err := kube.CoreV1().PersistentVolumeClaims(d.ns).Get(d.t.Context(), "data", metav1.GetOptions{})
	must(d.t, err)
	return c
}

func (d diskTest) request(size string) {
	_, err := kube.CoreV1().PersistentVolumeClaims(d.ns).Patch(d.t.Context(), "data", types.MergePatchType,
		fmt.Appendf(nil, `{"spec":{"resources":{"requests":{"storage":%q}}}}`, size), metav1.PatchOptions{})
	must(d.t, err)
}

func (d diskTest) awaitEvent(of metav1.ObjectMeta, reason, text string) {
	d.t.Helper()
	eventually(d.t, time.Minute, of.Name+" has the event "+reason, func() error {
		_, err := findEvent(d.t, kube, &corev1.Pod{ObjectMeta: of}, reason, text)
		return err
	})
}

// release deletes the claim, and returns its volume.
func (d diskTest) release() metav1.ObjectMeta {
	pv, err := kube.CoreV1().PersistentVolumes().Get(d.t.Context(), d.claim().Spec.VolumeName, metav1.GetOptions{})
	must(d.t, err)
	must(d.t, kube.CoreV1().PersistentVolumeClaims(d.ns).Delete(d.t.Context(), "data", metav1.DeleteOptions{}))
	return pv.ObjectMeta
}

func (d diskTest) awaitNoObject(volume string) {
	d.t.Helper()
	eventually(d.t, 90*time.Second, "the PersistentVolume is deleted", func() error {
		pv, err := kube.CoreV1().PersistentVolumes().Get(d.t.Context(), volume, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil
		}
		return fmt.Errorf("it is %s (%v)", pv.Status.Phase, err)
	})
}

// inStore runs a script in the directory with the volumes of a client.
func (d diskTest) inStore(m *devcluster.Machine, script string) error {
	store := filepath.Join(m.DataDir(), "nomad-kubelet-volumes")
	if out, err := m.Command(d.t.Context(), "sh", "-ec", `cd "$0"; `+script, store).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", script, err, out)
	}
	return nil
}

func (d diskTest) awaitNoData(m *devcluster.Machine, volume string) {
	d.t.Helper()
	eventually(d.t, time.Minute, "the files and the loop device are gone", func() error {
		return d.inStore(m, "! { losetup -l; ls -A . .sized; } | grep "+volume)
	})
}

func diskGroup(gid int64, policy corev1.PodFSGroupChangePolicy) option {
	return func(p *corev1.Pod) {
		p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: &gid, FSGroupChangePolicy: &policy}
	}
}

// restartable makes a container that starts again after "kill 1".
var restartable = restart(corev1.RestartPolicyAlways)

func (d diskTest) restartContainer(p *corev1.Pod) {
	d.t.Helper()
	execIn(d.t, p, "c", nil, "kill", "1")
	await(d.t, kube, p, time.Minute, "restarted", func(p *corev1.Pod) bool { return restarted(1)(p) && ready(p) })
}

//test:lane e2e-storage
func TestStorageDisks(t *testing.T) {
	s := newStorage(t)
	for name, test := range map[string]func(*testing.T){
		"FSGroup": s.testDiskGroup, "Size": s.testDiskSize, "NoRoom": s.testDiskWithoutRoom, "SubPath": s.testDiskSubPath,
		"Unmounted": s.testDiskUnmounted, "ManyFiles": s.testDiskWithManyFiles, "Sandbox": s.testDiskInSandbox,
	} {
		t.Run(name, func(t *testing.T) { t.Parallel(); test(t) })
	}
}

func (s storage) testDiskGroup(t *testing.T) {
	d := s.newDisk(t, newClaim("data", "1Mi"))
	const show = "stat -c %g:%a . d d/f"
	d.expect(d.use("root"), "umask 077; mkdir d; touch d/f; "+show, "0:777 0:700 0:600")
	p := d.use("first", diskGroup(7, corev1.FSGroupChangeAlways), restartable)
	d.expect(p, show+"; chmod 600 d/f", "7:2777 7:2770 7:660")
	d.restartContainer(p)
	d.expect(p, show, "7:2777 7:2770 7:600")
	d.expect(d.use("matching", diskGroup(7, corev1.FSGroupChangeOnRootMismatch)), show, "7:2777 7:2770 7:600")
	d.expect(d.use("other", diskGroup(8, corev1.FSGroupChangeOnRootMismatch)), show, "8:2777 8:2770 8:660")
}

// The container's first instruction sees all files changed.
func (s storage) testDiskWithManyFiles(t *testing.T) {
	long(t)
	d := s.newDisk(t, newClaim("data", "1Gi"))
	d.expect(d.use("root"), "for d in $(seq 30); do mkdir $d; (cd $d; seq 10000 | xargs touch); done", "")
	p := create(t, kube, d.ns, pod("p", "stat -c %g /data; find /data -type f -group 7 | wc -l", mountClaim("data"),
		diskGroup(7, corev1.FSGroupChangeAlways)))
	p = await(t, kube, p, 3*time.Minute, "succeeded", phase(corev1.PodSucceeded))
	if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != "7\n300000\n" {
		t.Errorf("got the group of the claim and the number of changed files %q", got)
	}
	t.Log("the container started after", status(p, "c").State.Terminated.StartedAt.Sub(p.CreationTimestamp.Time))
}

func (s storage) testDiskSize(t *testing.T) {
	d := s.newDisk(t, sizedClaim(t, "data", "32Mi"))
	p := d.use("first")
	const write = "dd if=/dev/zero of=big bs=1M count=40 conv=fsync 2>&1 | grep -o 'No space' || echo fits"
	d.expect(p, "ls -A; echo kept >f; "+write+"; truncate -s 5M big; sync -f .", "No space")
	eventually(t, time.Minute, "the summary agrees with df", func() error {
		df, _, _ := execIn(t, p, "c", nil, "df", "-Pk", "/data")
		if got := d.summary(p); !strings.Contains(strings.Join(strings.Fields(df), " "), " "+got+" ") {
			return fmt.Errorf("got %s, want %s", got, df)
		}
		return nil
	})

	d.request("64Mi")
	grown := func(orPending bool) func() error {
		return func() error {
			s := d.claim().Status
			pending := strings.Contains(fmt.Sprint(s.Conditions), string(corev1.PersistentVolumeClaimFileSystemResizePending))
			if pending && orPending || !pending && s.Capacity.Storage().String() == "64Mi" {
				return nil
			}
			return fmt.Errorf("its status is %v", &s)
		}
	}
	eventually(t, time.Minute, "the claim has grown, or waits for its pod", grown(true))
	d.end(p)
	p = d.use("second", diskGroup(7, corev1.FSGroupChangeAlways))
	d.expect(p, "cat f; stat -c %g f; "+write, "kept 7 fits")
	eventually(t, 90*time.Second, "the claim has grown", grown(false))
	d.request("900Ti")
	d.awaitEvent(d.claim().ObjectMeta, "VolumeResizeFailed", "not enough free disk space")
	must(t, grown(false)())

	d.end(p)
	d.awaitNoData(s.machine(t, clientOf(p)), d.release().Name)
}

// summary returns the size, the use and the rest of the claim in KiB, from the kubelet API.
func (d diskTest) summary(p *corev1.Pod) string {
	var all statsapi.Summary
	data, err := kube.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", p.Spec.NodeName, "proxy/stats/summary").
		DoRaw(d.t.Context())
	if err == nil {
		err = json.Unmarshal(data, &all)
	}
	for _, stats := range all.Pods {
		for _, v := range stats.VolumeStats {
			if stats.PodRef.UID == string(p.UID) && v.PVCRef != nil {
				return fmt.Sprint(*v.CapacityBytes>>10, *v.UsedBytes>>10, *v.AvailableBytes>>10)
			}
		}
	}
	return fmt.Sprintf("nothing (%v)", err)
}

func (s storage) testDiskWithoutRoom(t *testing.T) {
	d := s.newDisk(t, sizedClaim(t, "data", "900Ti"))
	create(t, kube, d.ns, pod("p", obedient, mountClaim("data")))
	for _, m := range s.Machines() {
		d.awaitEvent(d.claim().ObjectMeta, "ProvisioningFailed", m.Name+": not enough free disk space")
	}
}

func (s storage) testDiskSubPath(t *testing.T) {
	d := s.newDisk(t, sizedClaim(t, "data", "1Mi"))
	whole := d.use("whole")
	d.expect(whole, "ln -s .. part", "")
	p := create(t, kube, d.ns, pod("p", "echo inside >/data/f",
		mountClaim("data", func(m *corev1.VolumeMount) { m.SubPath = "part" })))
	await(t, kube, p, time.Minute, "waiting", func(p *corev1.Pod) bool {
		w := status(p, "c").State.Waiting
		return w != nil && w.Reason == "CreateContainerConfigError" && strings.Contains(w.Message, "outside of the volume")
	})
	d.expect(whole, "rm part", "")
	await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	d.expect(whole, "cat part/f", "inside")
}

func (s storage) testDiskUnmounted(t *testing.T) {
	d := s.newDisk(t, sizedClaim(t, "data", "16Mi"))
	p := d.use("p", restartable)
	d.expect(p, "echo before >f", "")
	eventually(t, time.Minute, "the volume is unmounted", func() error {
		return d.inStore(s.machine(t, clientOf(p)), "umount .sized/"+d.claim().Spec.VolumeName+".*/mount")
	})
	d.expect(p, "echo after >>f", "")
	d.restartContainer(p)
	d.expect(p, "cat f", "before after")
}

func (s storage) testDiskInSandbox(t *testing.T) {
	long(t)
	d := s.newDisk(t, sizedClaim(t, "data", "16Mi"))
	p := d.use("p", diskGroup(7, corev1.FSGroupChangeAlways), func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = new("nomad-sandbox")
	})
	d.expect(p, "ls -A; stat -c %g .; dd if=/dev/zero of=big bs=1M count=16 2>&1 | grep -o 'No space'", "7 No space")
}

// Three volumes are on a client that loses power. One is kept, one is deleted while the client is down, and one while
// it is gone.
//
//test:lane e2e-storage
func TestStorageDisksOfALostClient(t *testing.T) {
	s := newStorage(t)
	m := s.machine(t, "client-2")
	eligible := func(is bool) {
		_, err := nomad.Nodes().ToggleEligibility(s.clientID(t, "client-1"), is, nil)
		must(t, err)
	}
	eligible(false)
	defer eligible(true)
	fill := func(c *corev1.PersistentVolumeClaim) diskTest {
		d := s.newDisk(t, c)
		p := d.use("p")
		d.expect(p, "echo kept >f; sync -f .", "")
		d.end(p)
		return d
	}
	kept, gone := fill(sizedClaim(t, "data", "16Mi")), fill(sizedClaim(t, "data", "16Mi"))

	if *longTests {
		down := fill(newClaim("data", "1Mi"))
		must(t, m.Kill(t.Context()))
		volume := down.release()
		down.awaitEvent(volume, "VolumeFailedDelete", "")
		must(t, m.Start(t.Context()))
		down.awaitNoObject(volume.Name)
		down.awaitNoData(m, volume.Name)
	}

	id := s.clientID(t, m.Name)
	must(t, m.Kill(t.Context()))
	_, _, err := nomad.Nodes().Purge(id, nil)
	must(t, err)
	volume := gone.release().Name
	gone.awaitNoObject(volume)
	_, err = os.Lstat(filepath.Join(m.DataDir(), "nomad-kubelet-volumes", volume))
	must(t, err)
	if *longTests {
		must(t, s.Stop(t.Context(), devcluster.NomadKubelet))
		s.start(t, devcluster.NomadKubelet)
	}
	must(t, m.Start(t.Context()))
	gone.awaitNoData(m, volume)
	kept.expect(kept.use("again"), "cat f", "kept")
	eventually(t, time.Minute, "the volume is forgotten", func() error {
		left, _, err := nomad.Variables().PrefixList(strings.TrimSuffix(abandoned.Prefix(""), "/"), nil)
		if len(left) > 0 {
			return fmt.Errorf("%s is left", left[0].Path)
		}
		return err
	})
}
