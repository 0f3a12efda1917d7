package e2e

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// These tests restore the state of a cluster with several clients. TestRecovery in test/install follows the same page
// on a real installation.

// operate runs a command as the administrator of Kubernetes and Nomad.
func (f fleet) operate(t *testing.T, command string) string {
	t.Helper()
	token, err := os.ReadFile(f.ManagementTokenFile())
	must(t, err)
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", command)
	cmd.Env = append(os.Environ(), "KUBECONFIG="+f.KubeconfigFile(), "PATH="+binDir()+":"+os.Getenv("PATH"),
		"NOMAD_ADDR="+f.NomadAddress(), "NOMAD_TOKEN="+strings.TrimSpace(string(token)))
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", command, err, out)
	}
	t.Logf("%s: $ %s\n%s", time.Now().Format(time.TimeOnly), strings.TrimSpace(command), out)
	return string(out)
}

// follow runs a recipe of docs/operate/recovery.md. values has pairs of a placeholder and its value. This cluster has
// no Helm release and no systemd.
func (f fleet) follow(t *testing.T, heading string, values ...string) {
	t.Helper()
	has := strings.Contains
	for _, command := range testbed.Commands(t, "operate/recovery.md", heading) {
		switch {
		case has(command, "rollout restart"):
			must(t, f.Stop(t.Context(), devcluster.NomadKubelet))
			f.start(t, devcluster.NomadKubelet)
		case has(command, "systemctl restart nomad"):
			for _, m := range f.Machines() {
				must(t, f.Stop(t.Context(), m.Nomad()))
				f.start(t, m.Nomad())
			}
		case has(command, "rollout status"), has(command, "nomad-setup"), has(command, "kubectl nomad status"):
		default:
			f.operate(t, strings.NewReplacer(values...).Replace(command))
		}
	}
}

// saveNomad returns the path of a new snapshot.
func (f fleet) saveNomad(t *testing.T) string {
	t.Helper()
	snapshot, err := f.nomad.Operator().Snapshot(nil)
	must(t, err)
	defer snapshot.Close()
	data, err := io.ReadAll(snapshot)
	must(t, err)
	file := filepath.Join(t.TempDir(), "backup.snap")
	must(t, os.WriteFile(file, data, 0o600))
	return file
}

// soleWriter makes a pod mount a claim, and write to /diary/log if any other pod starts with it meanwhile.
func soleWriter(claim string) option {
	return func(p *corev1.Pod) {
		mountClaim(claim)(p)
		p.Spec.Containers[0].Command[2] = watchRivals(claim) + p.Spec.Containers[0].Command[2]
	}
}

// watchRivals is the beginning of a script. It reports a later container with the same key.
func watchRivals(key string) string {
	return fmt.Sprintf(`read me </proc/sys/kernel/random/uuid && echo $me >/diary/$me && mv /diary/$me /diary/%[1]s || exit
		{ while read newest </diary/%[1]s && [ $newest = $me ]; do usleep 100000; done
			echo "$HOSTNAME shares %[1]s;" >>/diary/log; } &
		`, "writer-"+key)
}

// lingering starts a writer that ends only after SIGTERM and [letGo].
func (w writers) lingering(name, claim string, opts ...option) *corev1.Pod {
	const script = `trap 'touch /diary/$HOSTNAME.term; until [ -e /diary/go ]; do usleep 100000; done; exit 0' TERM
		sleep 1d & wait`
	opts = append(opts, restart(corev1.RestartPolicyAlways), w.mountDiary, soleWriter(claim), func(p *corev1.Pod) {
		p.Spec.TerminationGracePeriodSeconds = new(int64(600))
	})
	return create(w.t, w.kube, w.ns, pod(name, script, opts...))
}

// rival starts a writer past kube-scheduler, which would hold it back while the Pod object of the holder exists.
func (w writers) rival(name, claim string, opts ...option) *corev1.Pod {
	opts = append(opts, restart(corev1.RestartPolicyAlways), w.mountDiary, soleWriter(claim), func(p *corev1.Pod) {
		p.Spec.NodeName = devcluster.VirtualNode
	})
	return create(w.t, w.kube, w.ns, pod(name, obedient, opts...))
}

func (w writers) localClaim(name string, mode corev1.PersistentVolumeAccessMode) {
	c := newClaim(name, "1Mi")
	c.Spec.AccessModes[0] = mode
	_, err := w.kube.CoreV1().PersistentVolumeClaims(w.ns).Create(w.t.Context(), c, metav1.CreateOptions{})
	must(w.t, err)
}

func (w writers) awaitSignal(p *corev1.Pod) {
	w.t.Helper()
	eventually(w.t, time.Minute, "pod "+p.Name+" has got SIGTERM", func() error {
		_, err := os.Stat(filepath.Join(w.diary, p.Name+".term"))
		return err
	})
}

// unharmed checks that a pod is ready, and has never restarted.
func (w writers) unharmed(p *corev1.Pod) {
	w.t.Helper()
	if p = w.ready(p); p.Status.ContainerStatuses[0].RestartCount > 0 {
		w.t.Errorf("pod %s has restarted: %s", p.Name, describe(p))
	}
}

// Nomad goes back to before two writers. They end in order, and nobody joins them, even when only their agent knows of
// them.
//
//test:lane e2e-storage
func TestStorageRestoreOfNomad(t *testing.T) {
	s := newStorage(t)
	s.lab(t)
	w := s.writers(t)
	defer s.describeIfFailed(t, w.ns)
	defer letGo(t, w.diary)
	older := w.ready(create(t, kube, w.ns, pod("older", obedient, restart(corev1.RestartPolicyAlways))))
	s.awaitRunningInNomad(t, w.ns)
	snapshot := s.saveNomad(t)
	w.localClaim("local", corev1.ReadWriteOncePod)
	sharedClaim(t, w.ns, "shared", corev1.ReadWriteOnce)
	local, shared := w.lingering("local", "local", onClient("client-1")), w.lingering("shared", "shared", onClient("client-1"))
	local, shared = w.ready(local), w.ready(shared)

	s.operate(t, "nomad operator snapshot restore "+snapshot)
	for _, p := range []*corev1.Pod{local, shared} {
		await(t, kube, p, time.Minute, "not ready, but not failed", func(p *corev1.Pod) bool {
			return !ready(p) && p.Status.Reason == "NomadJobLost" && p.Status.Phase == corev1.PodRunning
		})
		w.awaitSignal(p)
	}

	must(t, s.Stop(t.Context(), devcluster.NomadKubelet))
	remove(t, kube, shared, new(int64(0)))
	records, _, err := nomad.Variables().PrefixList(reservation.Prefix(s.ClusterID()), nil)
	must(t, err)
	for _, r := range records {
		if strings.HasSuffix(r.Path, string(shared.UID)) {
			_, err = nomad.Variables().Delete(r.Path, &api.WriteOptions{Namespace: r.Namespace})
			must(t, err)
		}
	}
	next := map[string]*corev1.Pod{
		"local": w.rival("next-local", "local"), "shared": w.rival("next-shared", "shared", onClient("client-2")),
	}
	s.start(t, devcluster.NomadKubelet)
	for name, p := range next {
		w.held(p, "in use by pod "+w.ns+"/"+name+" on Nomad client client-1")
	}
	letGo(t, w.diary)
	await(t, kube, local, time.Minute, "failed", func(p *corev1.Pod) bool { return p.Status.Phase == corev1.PodFailed })
	for _, p := range next {
		w.ready(p)
	}
	w.unharmed(older)
}

// A rebuilt cluster has another ID. Its pods wait for those of the old one, and their events have the fix.
//
//test:lane e2e-storage
func TestStorageRestoreWithAnotherID(t *testing.T) {
	long(t)
	f := fleet{newTestCluster(t, func(o *devcluster.Options) { storageOptions(o); o.VMImage, o.Sandbox = false, false })}
	f.startLab(t)
	w := f.writers(t)
	defer f.describeIfFailed(t, w.ns)
	w.localClaim("local", corev1.ReadWriteOnce)
	f.sharedClaim(t, w.ns, "shared", corev1.ReadWriteOnce)
	old := []*corev1.Pod{w.lingering("local", "local"), w.lingering("shared", "shared")}
	letGo(t, w.diary)
	for _, p := range old {
		w.ready(p)
	}
	must(t, f.Stop(t.Context(), devcluster.NomadKubelet))
	for _, p := range old {
		remove(t, f.kube, p, new(int64(0)))
	}
	testbed.MustKubectl(t, f.Cluster, "", "-n", "kube-system", "delete", "lease", "nomad-kubelet-config") // a new cluster has none
	f.operate(t, "sed -i 's/^cluster: .*/cluster: rebuilt/' "+f.ConfigFile())
	f.start(t, devcluster.NomadKubelet)
	for _, p := range old {
		next := w.rival(p.Name, p.Name)
		_, command, _ := strings.Cut(w.held(next, "in use by pod "+w.ns+"/"+p.Name+" of cluster "+f.ClusterID()), "run: ")
		f.operate(t, command)
		remove(t, f.kube, w.ready(next), nil)
		awaitGone(t, f.kube, next, time.Minute)
	}
}

// The data of a claim is not where Kubernetes remembers it.
//
//test:lane e2e-storage
func TestStorageRestoreFindsData(t *testing.T) {
	long(t)
	f := fleet{newTestCluster(t, func(o *devcluster.Options) { storageOptions(o); o.VMImage, o.Sandbox = false, false })}
	ns := namespace(t, f.kube)
	defer f.describeIfFailed(t, ns)
	f.statefulSet(t, ns, "db", 1, corev1.ReadWriteOnce, func(p *corev1.Pod) {
		p.Spec.Containers[0].Command[2] = "echo >>/data/starts; sync /data/starts; " + obedient
	})
	// runs waits until the pod runs on a client, and has all that its predecessors have written.
	starts := 0
	runs := func(client string) {
		t.Helper()
		starts++
		eventually(t, 2*time.Minute, "db-0 runs on "+client, func() error {
			out, err := testbed.Kubectl(t.Context(), f.Cluster, "", "exec", "-n", ns, "db-0", "--", "cat", "/data/starts")
			if pods := f.pods(t, ns, "db"); err == nil && (len(out) < starts || len(pods) != 1 || clientOf(&pods[0]) != client) {
				return fmt.Errorf("it has %d of %d starts, or another client", len(out), starts)
			}
			return err
		})
	}
	home := "client-1"
	if f.awaitReady(t, ns, "db", 1)[home] == 0 {
		home = "client-2"
	}
	runs(home)
	home = map[string]string{"client-1": "client-2", "client-2": "client-1"}[home]

	backup := testbed.SaveEtcd(t, f.Cluster)
	f.volumeAdmin(t, ns).says("move data-db-0 --apply --to "+home, "Done")
	runs(home)
	testbed.RestoreEtcd(t, f.Cluster, backup)
	f.follow(t, "etcd was restored")
	runs(home)

	m, id := f.machine(t, home), f.clientID(t, home)
	must(t, m.Stop(t.Context()))
	must(t, os.RemoveAll(filepath.Dir(m.NomadState())))
	must(t, m.Start(t.Context()))
	eventually(t, time.Minute, "the new client has an agent", func() error {
		nodes, _, err := f.nomad.Nodes().List(&api.QueryOptions{Filter: fmt.Sprintf(
			`Name == %q and ID != %q and "nomad_kubelet_agent" in Meta`, home, id)})
		if err == nil && len(nodes) == 0 {
			return fmt.Errorf("it has none")
		}
		return err
	})
	f.follow(t, "A client was reinstalled", "OLD_CLIENT_ID", id)
	runs(home)
}
