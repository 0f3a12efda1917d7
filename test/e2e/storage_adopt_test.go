package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

//test:lane e2e-storage
func TestStorageAdopt(t *testing.T) {
	s := newStorage(t)
	for name, test := range map[string]func(volumeUser){
		"on another client": volumeUser.testAdoptMisplaced, "of an earlier claim": volumeUser.testAdoptForNewClaim,
		"suspended VM": volumeUser.testAdoptVM,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ns := namespace(t, kube)
			defer s.describeIfFailed(t, ns)
			test(s.volumeAdmin(t, ns))
		})
	}
}

func (u volumeUser) do(args string) string {
	u.t.Helper()
	return kubectl(u.t, strings.Fields("-n "+u.ns+" "+args)...)
}

func (u volumeUser) doctorSays(patterns ...string) {
	u.t.Helper()
	out, _ := runNomadKubelet(u.t, "doctor", "--config", u.ConfigFile())
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out) {
			u.t.Errorf("doctor does not say %q:\n%s", pattern, out)
		}
	}
}

func (u volumeUser) awaitClaimEvent(claim, pattern string) {
	u.t.Helper()
	eventually(u.t, time.Minute, "claim "+claim+" has the event "+pattern, func() error {
		out := u.do("get events --field-selector involvedObject.name=" + claim)
		if !regexp.MustCompile(pattern).MatchString(out) {
			return errors.New(out)
		}
		return nil
	})
}

// forget deletes a claim and its PersistentVolume, but not its data. It returns the name of that.
func (u volumeUser) forget(claim, client string) string {
	u.t.Helper()
	store, handle := filepath.Split(u.localVolume(u.t, u.ns, claim, client))
	eventually(u.t, time.Minute, "the client knows the claim", func() error {
		_, err := os.Stat(filepath.Join(store, ".claims", handle))
		return err
	})
	pv := u.do("get pvc " + claim + " -o jsonpath={.spec.volumeName}")
	u.do("patch pv " + pv + ` -p {"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	u.do("delete pvc " + claim)
	u.do("delete pv " + pv)
	return handle
}

func (u volumeUser) found() (found []volumeapi.Found) {
	u.t.Helper()
	must(u.t, json.Unmarshal(u.ok("list --found -o json"), &found))
	return found
}

// The data is where a move has put it that etcd has forgotten. A job of another cluster is left, too.
func (u volumeUser) testAdoptMisplaced() {
	t := u.t
	from := u.place(newClaim("data", "1Mi"), "client-1")
	u.place(newClaim("other", "1Mi"), "client-2")
	must(t, os.WriteFile(from+"/note", []byte("kept"), 0o644))
	to := u.localVolume(t, u.ns, "data", "client-2")
	must(t, os.Mkdir(to, 0o777))
	must(t, errors.Join(os.Chmod(to, 0o777), os.WriteFile(to+"/note", []byte("kept"), 0o644), os.RemoveAll(from)))
	job := api.NewServiceJob(translate.JobID("0ldc1u5t", uuid.NewUUID()), u.ns+"/ghost", "global", 50).
		AddDatacenter("nowhere").AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "mock_driver")))
	_, _, err := u.nomad.Jobs().Register(job, nil)
	must(t, err)
	defer func() { _, _, err := u.nomad.Jobs().Deregister(*job.ID, true, nil); must(t, err) }()
	verify := u.startWriter()
	eventually(t, time.Minute, "the pod lacks its data", func() error {
		if status := u.do("get pods -o jsonpath={..containerStatuses}"); !strings.Contains(status, filepath.Base(to)) {
			return errors.New(status)
		}
		return nil
	})

	handle := filepath.Base(to)
	u.says("list", "client-1 lacks the volume.*client-2 has it.*client-2 +"+handle+".*/data lacks it.*0ldc1u5t.*/ghost")
	u.doctorSays("fail +PersistentVolumes without data .*"+handle, "warn +data without a PersistentVolume",
		"warn +jobs of other cluster IDs .*"+*job.ID)
	u.says("adopt", "evict pod .*/writer.*bind claim .*/data to volume "+handle+" on client-2.*add --apply")
	u.says("adopt --apply", "Done")
	verify("client-2")
	if note, err := os.ReadFile(to + "/note"); string(note) != "kept" {
		t.Errorf("the file has %q (error: %v)", note, err)
	}
	u.says("adopt data --apply", "Nothing to adopt")
}

// Kubernetes has lost a claim with an enforced size. A new one of the same name gets its data only on request.
func (u volumeUser) testAdoptForNewClaim() {
	t, files := u.t, u.sample(sizedClaim(u.t, "data", "32Mi"))
	handle := u.forget("data", "client-1")
	if f := u.found(); len(f) != 1 || f[0].Volume != handle || f[0].Claim != "data" || f[0].Size != 32<<20 {
		t.Fatalf("found %+v", f)
	}
	empty := u.place(newClaim("data", "1Mi"), "client-2")
	if entries, err := os.ReadDir(empty); err != nil || len(entries) > 0 {
		t.Fatalf("the new claim has %v (error: %v)", entries, err)
	}
	u.awaitClaimEvent("data", "EarlierDataFound.*"+handle)
	u.says("adopt --apply", "Nothing to adopt")
	u.fails("adopt data --apply --volume "+handle, "add --replace")
	u.says("adopt data --apply --replace --volume "+handle, "leave volume "+filepath.Base(empty)+".*Done")
	u.has("data", "client-1", files)
	var fs syscall.Statfs_t
	if must(t, syscall.Statfs(u.onlyCopy("data", "client-1"), &fs)); int64(fs.Blocks)*fs.Bsize > 32<<20 {
		t.Error("the size is no longer enforced")
	}
	u.run(t, u.ns, pod("reader", obedient, mountClaim("data")))
	u.do("delete pod reader")

	// A claim that waits for its first pod adopts the other volume. Both volumes end with their claims.
	createClaim(t, u.ns, newClaim("trash", "1Mi"))
	u.says("adopt trash --apply --volume "+filepath.Base(empty), "Done")
	dirs := []string{empty, u.onlyCopy("data", "client-1")}
	u.do("delete pvc trash data")
	eventually(t, time.Minute, "the data is deleted", func() error {
		if slices.ContainsFunc(dirs, func(dir string) bool { _, err := os.Lstat(dir); return err == nil }) {
			return errors.New("it exists")
		}
		return nil
	})
}

func (u volumeUser) testAdoptVM() {
	t := u.t
	long(t)
	u.place(newClaim("root", "256Mi"), "client-2")
	opts := []option{suspending, func(p *corev1.Pod) {
		p.Spec.Containers[0].Image = devcluster.VMImagePath
		p.Spec.RestartPolicy = corev1.RestartPolicyAlways
	}}
	vm := bootVM(t, u.ns, "before", opts...)
	boot := inGuest(t, vm, readBoot)
	u.do("delete pod before")
	handle := u.forget("root", "client-2")
	createClaim(t, u.ns, newClaim("root", "256Mi"))
	u.says("adopt root --apply --volume "+handle, "Done")
	if vm = bootVM(t, u.ns, "after", opts...); inGuest(t, vm, readBoot) != boot {
		why, _ := findEvent(t, kube, vm, "FailedResume", "")
		t.Errorf("the VM has not resumed: %v", why)
	}
}

// A claim has data, but no PersistentVolume, as after a restore of etcd. It gets no second volume.
//
//test:lane e2e-storage
func TestStorageOwnVolume(t *testing.T) {
	s := newStorage(t)
	u := s.volumeAdmin(t, namespace(t, kube))
	defer s.describeIfFailed(t, u.ns)
	store := filepath.Dir(u.place(newClaim("other", "1Mi"), "client-2"))
	createClaim(t, u.ns, newClaim("data", "1Mi"))
	dir := filepath.Join(store, "pvc-"+u.do("get pvc data -o jsonpath={.metadata.uid}"))
	must(t, errors.Join(os.Mkdir(dir, 0o755), os.WriteFile(dir+"/note", []byte("kept"), 0o644)))
	must(t, s.Stop(t.Context(), devcluster.NomadKubelet))
	s.start(t, devcluster.NomadKubelet)

	u.reading(emptyArchive).fails("import data --to client-1", "has its volume on client-2")
	reader := u.run(t, u.ns, pod("reader", obedient, mountClaim("data")))
	if note, _, _ := execIn(t, reader, "c", nil, "cat", "/data/note"); note != "kept" {
		t.Errorf("the pod reads %q", note)
	}
	u.onlyCopy("data", "client-2")
}

// A client shows another disk at the place of its volumes for a while.
//
//test:lane e2e-storage
func TestStorageMissingDisk(t *testing.T) {
	s := newStorage(t)
	u, m := s.volumeAdmin(t, namespace(t, kube)), s.machine(t, "client-2")
	defer s.describeIfFailed(t, u.ns)
	dir := u.place(newClaim("old", "1Mi"), m.Name)
	sh := func(script string) error {
		return m.Command(t.Context(), "sh", "-ec", script, m.DataDir()+"/nomad-kubelet-volumes").Run()
	}
	const hide = "mount -t tmpfs none $0"
	must(t, sh(hide))
	defer func() { _ = sh("! mountpoint -q $0 || umount $0"); u.ok("accept-disk --apply " + m.Name) }()

	u.says("list", "old .*the disk with the volumes is missing.*accept-disk")
	u.doctorSays("fail +disk of client-2")
	u.do("delete pvc old")
	eventually(t, time.Minute, "the deletion fails", func() error {
		out := kubectl(t, "get", "events", "-A", "--field-selector", "involvedObject.name="+filepath.Base(dir))
		if !strings.Contains(out, "the disk with the volumes is missing") {
			return errors.New(out)
		}
		return nil
	})
	must(t, sh(`test -z "$(ls -A $0)"; umount $0`))
	eventually(t, 90*time.Second, "the data is deleted when the disk is back", func() error {
		if _, err := os.Stat(dir); err == nil {
			return errors.New("it exists")
		}
		_, err := kube.CoreV1().PersistentVolumes().Get(t.Context(), filepath.Base(dir), metav1.GetOptions{})
		if err == nil {
			return errors.New("its PersistentVolume exists")
		}
		return nil
	})

	u.place(newClaim("lost", "1Mi"), m.Name)
	must(t, sh(hide))
	u.says("accept-disk "+m.Name, "claim "+u.ns+"/lost has no data on this disk.*add --apply")
	u.says("accept-disk --apply "+m.Name, "Done")
	u.says("list", "lost .*client-2 lacks the volume")
	u.place(newClaim("new", "1Mi"), m.Name)
	u.do("delete pvc new")
}
