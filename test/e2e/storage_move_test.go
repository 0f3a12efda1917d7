package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/filetree"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// alsoClaim mounts a claim at /CLAIM.
func alsoClaim(name string) option {
	return func(p *corev1.Pod) {
		mountClaim(name, func(m *corev1.VolumeMount) { m.Name, m.MountPath = name, "/"+name })(p)
		p.Spec.Volumes[len(p.Spec.Volumes)-1].Name = name
	}
}

// startWriter starts a Deployment that appends to the claim "data", also at SIGTERM, and acknowledges each line
// elsewhere. The result checks that the pod runs on a client, which has all these lines.
func (u volumeUser) startWriter(opts ...option) (verify func(client string)) {
	dir, mountDiary := diary(u.t)
	u.deploy(u.t, u.ns, "writer", 1, append(opts, mountDiary, mountClaim("data"), func(p *corev1.Pod) {
		p.Spec.Containers[0].Command[2] = `
			write() { read id </proc/sys/kernel/random/uuid; echo $id >>/data/writes && echo $id >>/diary/writes; }
			trap 'write; exit 0' TERM; while :; do write; usleep 100000; done`
	})...)
	var acknowledged []byte
	return func(client string) {
		u.t.Helper()
		if on := u.awaitReady(u.t, u.ns, "writer", 1); on[client] != 1 {
			u.t.Fatalf("the pod is on %v, want %s", on, client)
		}
		before, _ := os.ReadFile(dir + "/writes")
		eventually(u.t, time.Minute, "the pod writes", func() (err error) {
			if acknowledged, err = os.ReadFile(dir + "/writes"); len(acknowledged) == len(before) {
				return errors.New("no new line")
			}
			return err
		})
		stored, err := os.ReadFile(u.onlyCopy("data", client) + "/writes")
		for line := range bytes.Lines(acknowledged) {
			if !bytes.Contains(stored, line) {
				u.t.Fatalf("the acknowledged line %q is lost (error: %v)", line, err)
			}
		}
	}
}

func (u volumeUser) testMove() {
	t, files := u.t, u.sample(sizedClaim(u.t, "files", "32Mi"))
	u.place(newClaim("data", "1Mi"), "client-1")
	verify := u.startWriter(alsoClaim("files"))
	verify("client-1")
	first := u.pods(t, u.ns, "writer")[0]
	u.says("move data", "evict pod .*"+first.Name+".*/data .*from client-1 to client-2.*/files .*add --apply")
	u.fails("move data --to nowhere", "no Nomad client")
	u.budget(t, u.ns, "writer", 0)
	u.fails("move data --apply --timeout 1s", "PodDisruptionBudget.*whole where they were")
	if now := u.pods(t, u.ns, "writer"); len(now) != 1 || now[0].UID != first.UID || terminating(&now[0]) {
		t.Fatal("the pod was evicted")
	}
	kubectl(t, "-n", u.ns, "delete", "pdb", "writer")
	u.says("move data --apply", "Copying.*Moved.*Done")
	verify("client-2")
	u.has("files", "client-2", files)
	var fs syscall.Statfs_t
	if must(t, syscall.Statfs(u.onlyCopy("files", "client-2"), &fs)); int64(fs.Blocks)*fs.Bsize > 32<<20 {
		t.Error("the size is no longer enforced")
	}
	u.says("move data --to client-2 --apply", "Nothing to move")
	u.says("move --from client-2 --apply", "Done")
	verify("client-1")
	u.has("files", "client-1", files)
}

// The eviction suspends the VM, and it resumes on the other client.
func (u volumeUser) testMoveVM() {
	t := u.t
	u.place(newClaim("root", "256Mi"), "client-1")
	opts := []option{suspending, func(p *corev1.Pod) {
		p.Spec.Containers[0].Image = devcluster.VMImagePath
		p.Spec.RestartPolicy = corev1.RestartPolicyAlways
	}}
	vm := bootVM(t, u.ns, "before", opts...)
	boot := inGuest(t, vm, readBoot)
	inGuest(t, vm, fmt.Sprintf(writeNote, "moved"))
	growRoot(t, vm, 320)
	// The freeze has a fixed limit, which a guest on a busy machine can miss. No other warning may come.
	u.says("export root "+t.TempDir()+"/root.tar",
		`running VM in pod before at \S+\n(Warning: [^\n]*thawed after 2s\.\n)?[^W]*Exported`)
	u.says("move root --force --apply", "Done")
	vm = bootVM(t, u.ns, "after", opts...)
	if clientOf(vm) != "client-2" || inGuest(t, vm, readBoot) != boot || inGuest(t, vm, readNote) != "moved" {
		why, _ := findEvent(t, kube, vm, "FailedResume", "")
		t.Errorf("the VM on %s has not resumed with its disk: %v", clientOf(vm), why)
	}
}

// testMoveClaim moves a claim whose next pod is first bound to the Node of the old client.
func (f clientNodes) testMoveClaim(t *testing.T, ns string) {
	f.nodes(t, len(f.Machines()))
	u := f.volumeAdmin(t, ns)
	u.place(newClaim("data-db-0", "1Mi"), "client-1")
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{*newClaim("data", "1Mi")}
	set.Spec.Selector, set.Spec.Template = workloadOf("db", mountClaim("data-db-0"))
	_, err := f.kube.AppsV1().StatefulSets(ns).Create(t.Context(), set, metav1.CreateOptions{})
	must(t, err)
	f.awaitReady(t, ns, "db", 1)
	u.says("move data-db-0 --to client-2 --apply", "evict pod.*Done")
	if on := f.awaitReady(t, ns, "db", 1); on["client-2"] != 1 {
		t.Errorf("the pod is on %v, want client-2", on)
	}
	u.onlyCopy("data-db-0", "client-2")
	must(t, f.kube.AppsV1().StatefulSets(ns).Delete(t.Context(), "db", metav1.DeleteOptions{}))
}

func killAgentOf(m *devcluster.Machine) error {
	pid, err := m.AgentPID()
	if err != nil {
		return err
	}
	return syscall.Kill(pid, syscall.SIGKILL)
}

// repeat runs a command until it succeeds.
func (u volumeUser) repeat(args string) {
	u.t.Helper()
	eventually(u.t, time.Minute, "volume "+args+" succeeds", func() error {
		out, err := u.command(args).CombinedOutput()
		u.t.Logf("again: %s", out)
		return err
	})
}

// TestStorageMoveKilled kills each part at each step. On a busy machine, the kill can come at a later step.
//
//test:lane e2e-storage
func TestStorageMoveKilled(t *testing.T) {
	s := newStorage(t)
	u := s.volumeAdmin(t, namespace(t, kube))
	defer s.describeIfFailed(t, u.ns)
	dir := u.place(newClaim("bulk", "64Mi"), "client-1")
	must(t, os.WriteFile(dir+"/large", bytes.Repeat([]byte("data"), 8<<20), 0o600))
	files := filetree.Describe(t, dir)
	u.place(newClaim("data", "1Mi"), "client-1")
	verify, from, to := u.startWriter(alsoClaim("bulk")), "client-1", "client-2"
	verify(from)
	onTarget := func(claim, pattern string) func() bool {
		dir, name := filepath.Split(u.localVolume(t, u.ns, claim, to))
		return func() bool { found, _ := filepath.Glob(dir + fmt.Sprintf(pattern, name)); return len(found) > 0 }
	}
	recorded := func(selector string) bool {
		list, err := kube.CoreV1().PersistentVolumes().
			List(t.Context(), metav1.ListOptions{LabelSelector: translate.Domain + selector, ResourceVersion: "0"})
		return err == nil && len(list.Items) > 0
	}
	inCI := []string{"command at copy", "target at copy", "leader at switch", "source at deletion"}
	for _, step := range []string{"eviction", "copy", "switch", "deletion"} {
		for _, victim := range []string{"command", "leader", "source", "target"} {
			if !*longTests && !slices.Contains(inCI, victim+" at "+step) {
				continue
			}
			copied, marked := onTarget("data", "%s"), onTarget("data", ".move.%s.*")
			reached := map[string]func() bool{
				"eviction": func() bool { return recorded("/move") },
				"copy":     onTarget("bulk", ".staging-%s*/large"),
				"switch":   func() bool { return copied() && recorded("/move=committed") },
				"deletion": func() bool { return copied() && !marked() },
			}[step]
			var out strings.Builder
			args, ended := "move data --apply --to "+to, make(chan error, 1)
			cmd := u.command(args)
			cmd.Stdout, cmd.Stderr = &out, &out
			must(t, cmd.Start())
			go func() { ended <- cmd.Wait() }()
			for len(ended) == 0 && !reached() {
				time.Sleep(2 * time.Millisecond)
			}
			switch victim {
			case "command":
				_ = cmd.Process.Kill() // it may have ended
			case "leader":
				s.kill(t, devcluster.NomadKubelet)
				s.start(t, devcluster.NomadKubelet)
			default:
				must(t, killAgentOf(s.machine(t, map[string]string{"source": from, "target": to}[victim])))
			}
			t.Logf("killed the %s at the %s: %v\n%s", victim, step, <-ended, &out)
			u.repeat(args)
			verify(to)
			u.has("bulk", to, files)
			from, to = to, from
		}
	}
	eventually(t, time.Minute, "the records are deleted", func() error {
		if recorded("/move") {
			return errors.New("one is left")
		}
		return nil
	})
}

// The target's disk is too small, and then runs full during the copy. At last, a drain has stopped the source's agent.
//
//test:lane e2e-storage
func TestStorageMoveObstacles(t *testing.T) {
	long(t)
	s := newStorage(t)
	u := s.volumeAdmin(t, namespace(t, kube))
	defer s.describeIfFailed(t, u.ns)
	dir := u.place(newClaim("data", "16Mi"), "client-1")
	filetree.Fill(t, dir)
	must(t, os.WriteFile(dir+"/large", make([]byte, 4<<20), 0o600))
	verify, target := u.startWriter(), s.machine(t, "client-2")
	verify("client-1")
	func() {
		sh := func(script string) {
			must(t, target.Command(t.Context(), "sh", "-ec", script, target.DataDir()+"/nomad-kubelet-volumes").Run())
		}
		sh("mkdir -p $0; cd $0; mount -t tmpfs -o size=1m,nr_inodes=10 none $0; [ ! -e .id ] || cp .id $0")
		defer sh("umount $0")
		u.fails("move data --apply", "client-2 has room for 1[0-9.]+ [KM]iB")
		sh("mount -o remount,size=16m $0")
		u.fails("move data --apply", "no space left on device.*whole where they were")
		verify("client-1")
	}()
	s.drainFully(t, "client-1", func() {
		eventually(t, time.Minute, "the command names the fix", func() error {
			out, _ := u.command("move --from client-1").CombinedOutput()
			if !bytes.Contains(out, []byte("eligibility -enable")) {
				return errors.New(string(out))
			}
			return nil
		})
	})
	u.repeat("move --from client-1 --apply")
	verify("client-2")
}
