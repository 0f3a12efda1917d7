package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/filetree"
)

// volumeUser runs `nomad-kubelet volume` in a namespace. Its environment has no token or address of Nomad.
type volumeUser struct {
	fleet
	t              *testing.T
	ns, kubeconfig string
	stdin          []byte
}

func (f fleet) volumeAdmin(t *testing.T, ns string) volumeUser {
	return volumeUser{fleet: f, t: t, ns: ns, kubeconfig: f.KubeconfigFile()}
}

func (u volumeUser) reading(archive []byte) volumeUser { u.stdin = archive; return u }

func (u volumeUser) command(args string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(u.t.Context(), patient(90*time.Second))
	u.t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, filepath.Join(binDir(), "nomad-kubelet"),
		strings.Fields("volume -n "+u.ns+" "+args)...)
	cmd.Env, cmd.Stdin = []string{"KUBECONFIG=" + u.kubeconfig}, bytes.NewReader(u.stdin)
	return cmd
}

// ok returns the standard output.
func (u volumeUser) ok(args string) []byte {
	u.t.Helper()
	var notes bytes.Buffer
	cmd := u.command(args)
	cmd.Stderr = &notes
	out, err := cmd.Output()
	if err != nil {
		u.t.Fatalf("volume %s: %v\n%.1000q\n%s", args, err, out, &notes)
	}
	return out
}

func (u volumeUser) check(args, pattern string, succeeds bool) {
	u.t.Helper()
	out, err := u.command(args).CombinedOutput()
	if (err == nil) != succeeds || !regexp.MustCompile("(?s)"+pattern).Match(out) {
		u.t.Fatalf("volume %s: the error is %v, want success to be %t, and %q:\n%.2000s", args, err, succeeds, pattern, out)
	}
}

func (u volumeUser) says(args, pattern string)  { u.t.Helper(); u.check(args, pattern, true) }
func (u volumeUser) fails(args, pattern string) { u.t.Helper(); u.check(args, pattern, false) }

// emptyArchive is the end of a tar archive.
var emptyArchive = make([]byte, 1024)

// place creates a claim on a client, and returns its directory.
func (u volumeUser) place(claim *corev1.PersistentVolumeClaim, client string) string {
	u.t.Helper()
	_, err := u.kube.CoreV1().PersistentVolumeClaims(u.ns).Create(u.t.Context(), claim, metav1.CreateOptions{})
	must(u.t, err)
	u.reading(emptyArchive).repeat("import --to " + client + " " + claim.Name) // an earlier test may have drained it
	return u.localVolume(u.t, u.ns, claim.Name, client)
}

func (u volumeUser) listed(claim string) volumeapi.Claim {
	u.t.Helper()
	var list []volumeapi.Claim
	must(u.t, json.Unmarshal(u.ok("list -o json "+claim), &list))
	return list[0]
}

// onlyCopy returns the directory of a claim, when no client has another copy, a part of one, or a mark.
func (u volumeUser) onlyCopy(claim, client string) string {
	u.t.Helper()
	want := u.localVolume(u.t, u.ns, claim, client)
	eventually(u.t, 30*time.Second, "claim "+claim+" is only on "+client, func() error {
		var found []string
		for _, m := range u.Machines() {
			dir, name := filepath.Split(u.localVolume(u.t, u.ns, claim, m.Name))
			entries, _ := filepath.Glob(dir + "*" + name + "*") // the pattern is valid
			found = append(found, entries...)
		}
		if len(found) != 1 || found[0] != want {
			return fmt.Errorf("found %q", found)
		}
		return nil
	})
	return want
}

func (u volumeUser) has(claim, client string, want map[string]filetree.File) {
	u.t.Helper()
	if diff := cmp.Diff(want, filetree.Describe(u.t, u.onlyCopy(claim, client))); diff != "" {
		u.t.Errorf("claim %s differs: %s", claim, diff)
	}
}

// sample creates a claim on client-1 with files of all kinds.
func (u volumeUser) sample(claim *corev1.PersistentVolumeClaim) map[string]filetree.File {
	u.t.Helper()
	dir := u.place(claim, "client-1")
	filetree.Fill(u.t, dir)
	return filetree.Describe(u.t, dir)
}

//test:lane e2e-storage
func TestStorageCommand(t *testing.T) {
	s := newStorage(t)
	for name, test := range map[string]func(volumeUser){
		"backup": volumeUser.testBackup, "clone": volumeUser.testClone, "permissions": volumeUser.testRoles,
		"move": volumeUser.testMove, "suspended VM": volumeUser.testMoveVM, "hostile disk": volumeUser.testHostileDisk,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ns := namespace(t, kube)
			defer s.describeIfFailed(t, ns)
			test(s.volumeAdmin(t, ns))
		})
	}
}

func (u volumeUser) testBackup() {
	t, files := u.t, u.sample(newClaim("data", "32Mi"))
	writer, file := u.run(t, u.ns, pod("writer", obedient, mountClaim("data"))), t.TempDir()+"/backup.tar"
	u.says("list", `data +client-1 +32.0 MiB +[\d.]+ KiB +writer +ok`)
	u.fails("export data "+file, "in use by pod writer: stop the pod, or add --live")
	u.fails("move data --apply", "pod .*writer has no controller.*--force")
	live := u.ok("export data --live")
	u.reading(live).fails("import data --overwrite", "in use by pod writer")
	remove(t, kube, writer, nil)
	u.says("export data "+file, "Exported")
	u.fails("export data "+file, "exists")

	createClaim(t, u.ns, sizedClaim(t, "restored", "32Mi"))
	u.says("import restored --to client-2 "+file, "Imported")
	u.reading(emptyArchive).fails("import restored", "not empty.*--overwrite")
	u.reading(live[:len(live)-1024]).fails("import restored --overwrite", "truncated")
	large := t.TempDir()
	must(t, os.WriteFile(large+"/large", make([]byte, 64<<20), 0o600))
	u.reading(tarOf(t, large)).fails("import restored --overwrite", "no space left.*raise the size")
	u.has("restored", "client-2", files)

	// A pod waits for an import, and then sees all of it.
	must(t, os.WriteFile(u.onlyCopy("restored", "client-2")+"/file", []byte("changed"), 0o600))
	cmd := u.command("import restored --overwrite")
	cmd.Stdin = nil
	in, err := cmd.StdinPipe()
	must(t, err)
	must(t, cmd.Start())
	eventually(t, time.Minute, "the import has begun", func() error {
		if c := u.listed("restored"); c.Status != "being imported" {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	reader := create(t, kube, u.ns, pod("reader", "grep -x text /data/file", mountClaim("restored")))
	awaitFailedMount(t, reader, time.Minute, "is being imported")
	_, err = in.Write(live)
	must(t, err)
	must(t, in.Close())
	must(t, cmd.Wait())
	await(t, kube, reader, time.Minute, "succeeded",
		func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodSucceeded })
	u.has("restored", "client-2", files)
}

func tarOf(t *testing.T, dir string) []byte {
	archive, err := exec.Command("tar", "-cC", dir, ".").Output()
	must(t, err)
	return archive
}

func (u volumeUser) testClone() {
	t, files := u.t, u.sample(newClaim("data", "32Mi"))
	writer := u.run(t, u.ns, pod("writer", obedient, mountClaim("data")))
	clone := func(claim *corev1.PersistentVolumeClaim, group *string, kind, event string) *corev1.Pod {
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{APIGroup: group, Kind: kind, Name: "data"}
		claim, err := kube.CoreV1().PersistentVolumeClaims(u.ns).Create(t.Context(), claim, metav1.CreateOptions{})
		must(t, err)
		p := create(t, kube, u.ns, pod(claim.Name, obedient, mountClaim(claim.Name)))
		awaitEventWith(t, kube, &corev1.Pod{ObjectMeta: claim.ObjectMeta}, "ProvisioningFailed", event)
		return p
	}
	clone(newClaim("snapshot", "32Mi"), new("snapshot.storage.k8s.io"), "VolumeSnapshot", "must be a local claim")
	clone(newClaim("small", "1Mi"), nil, "PersistentVolumeClaim", "at least 32Mi")
	user := clone(sizedClaim(t, "clone", "32Mi"), nil, "PersistentVolumeClaim", "in use by pod writer")
	remove(t, kube, writer, nil)
	user = await(t, kube, user, 90*time.Second, "ready", ready)
	u.has("clone", clientOf(user), files)
	if _, problem, code := execIn(t, user, "c", nil, "sh", "-c", "echo more >>/data/file"); code != 0 {
		t.Error(problem)
	}
	u.has("data", "client-1", files)
}

// An imported root disk cannot make qemu open a file of the client.
func (u volumeUser) testHostileDisk() {
	t, dir, secret := u.t, u.t.TempDir(), u.t.TempDir()+"/secret"
	must(t, os.WriteFile(secret, make([]byte, 1<<20), 0o600))
	must(t, exec.Command("qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", secret, dir+"/root.qcow2").Run())
	createClaim(t, u.ns, newClaim("root", "64Mi"))
	u.reading(tarOf(t, dir)).ok("import root")
	awaitFailedMount(t, create(t, kube, u.ns, vmPod("vm", suspending)), time.Minute, "more than one file")
}
