package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
)

// writers starts pods that notice a second writer. All machines share their diary.
type writers struct {
	fleet
	t          *testing.T
	ns, diary  string
	mountDiary option
}

func (f fleet) writers(t *testing.T) writers {
	w := writers{fleet: f, t: t, ns: namespace(t, f.kube)}
	w.diary, w.mountDiary = diary(t)
	t.Cleanup(func() {
		if log, _ := os.ReadFile(filepath.Join(w.diary, "log")); len(log) > 0 {
			t.Errorf("the pods report: %s", log)
		}
	})
	return w
}

// soleClient makes a pod mount a claim, and write to /diary/log if a pod on another client starts with it.
func soleClient(claim string) option {
	return func(p *corev1.Pod) {
		mountClaim(claim)(p)
		c := &p.Spec.Containers[0]
		c.Env = append(c.Env, corev1.EnvVar{Name: "CLIENT", ValueFrom: &corev1.EnvVarSource{
			FieldRef: &corev1.ObjectFieldSelector{FieldPath: "status.hostIP"},
		}})
		c.Command[2] = fmt.Sprintf(`echo ${CLIENT:?} >/diary/$HOSTNAME.new && mv /diary/$HOSTNAME.new /diary/%[1]s || exit
			{ while read newest </diary/%[1]s && [ $newest = $CLIENT ]; do usleep 200000; done
				echo "$HOSTNAME on $CLIENT shares %[1]s with $newest;" >>/diary/log; } &
			`, "claim-"+claim) + c.Command[2]
	}
}

func (w writers) create(name, claim string, opts ...option) *corev1.Pod {
	w.t.Helper()
	opts = append(opts, restart(corev1.RestartPolicyAlways), w.mountDiary, soleClient(claim))
	return create(w.t, w.kube, w.ns, pod(name, obedient, opts...))
}

func (w writers) ready(p *corev1.Pod) *corev1.Pod {
	w.t.Helper()
	return await(w.t, w.kube, p, time.Minute, "ready", ready)
}

// held waits until a pod says why it waits, and returns the message.
func (w writers) held(p *corev1.Pod, text string) (message string) {
	w.t.Helper()
	eventually(w.t, time.Minute, fmt.Sprintf("pod %s has the event %q", p.Name, text), func() (err error) {
		message, err = findEvent(w.t, w.kube, p, "FailedMount", text)
		return err
	})
	return message
}

func (w writers) awaitClient(id, want string) {
	w.t.Helper()
	eventually(w.t, time.Minute, "the client is "+want, func() error {
		n, _, err := w.nomad.Nodes().Info(id, nil)
		if err == nil && n.Status != want {
			return fmt.Errorf("it is %s", n.Status)
		}
		return err
	})
}

func (w writers) newLeader() {
	must(w.t, w.Stop(w.t.Context(), devcluster.NomadKubelet))
	w.start(w.t, devcluster.NomadKubelet)
}

// Pods that arrive together share one client, although they would be spread. One that cannot go there waits.
//
//test:lane e2e-storage
func TestStorageWritersJoin(t *testing.T) {
	s := newStorage(t)
	lab, w := s.lab(t), s.writers(t)
	defer s.describeIfFailed(t, w.ns)
	handle := sharedClaim(t, w.ns, "data", corev1.ReadWriteOnce)
	sharedClaim(t, w.ns, "own", corev1.ReadWriteOncePod)
	w.create("nowhere", "data", onClient("none")) // must not keep the others out
	a, b, owner := w.create("a", "data"), w.create("b", "data"), w.create("owner", "own")
	if a, b, owner = w.ready(a), w.ready(b), w.ready(owner); clientOf(a) != clientOf(b) {
		t.Fatalf("the pods are on %s and %s", clientOf(a), clientOf(b))
	}
	other := map[string]string{"client-1": "client-2", "client-2": "client-1"}[clientOf(a)]
	far := w.create("far", "data", onClient(other))
	// kube-scheduler would hold this pod back, but only while the owner's Pod object exists.
	rival := w.create("rival", "own", func(p *corev1.Pod) { p.Spec.NodeName = owner.Spec.NodeName })
	w.held(far, "on Nomad client "+clientOf(a))
	w.held(rival, "is ReadWriteOncePod and in use by pod "+w.ns+"/owner")
	remove(t, kube, a, nil)
	remove(t, kube, b, new(int64(0)))
	remove(t, kube, owner, new(int64(0)))
	if w.ready(far); lab.Mounted(clientOf(a), handle) {
		t.Errorf("%s still has the volume mounted", clientOf(a))
	}
	w.ready(rival)
	records, _, err := nomad.Variables().PrefixList(reservation.Prefix(s.ClusterID()), nil)
	if all := toJSON(t, records); strings.Contains(all, string(b.UID)) || !strings.Contains(all, string(far.UID)) {
		t.Errorf("got the records %s and error %v, want one for pod far, and none for b", all, err)
	}
}

// A client loses Nomad, but not the storage. Its volumes are free only when it is back.
//
//test:lane e2e-storage
func TestStorageWritersLostClient(t *testing.T) {
	s := newStorage(t)
	s.lab(t)
	w := s.writers(t)
	defer s.describeIfFailed(t, w.ns)
	sharedClaim(t, w.ns, "many", corev1.ReadWriteMany)
	s.deploy(t, w.ns, "many", 1, nearClient("client-1"), mountClaim("many"), impatient)
	old := map[string]*corev1.Pod{"deleted": nil, "forced": nil, "orphan": nil}
	for name := range old {
		sharedClaim(t, w.ns, name, corev1.ReadWriteOnce)
		old[name] = w.create(name, name, onClient("client-1"))
	}
	for _, p := range old {
		w.ready(p)
	}
	s.awaitReady(t, w.ns, "many", 1)
	s.awaitRunningInNomad(t, w.ns)
	heal := s.cutFromNomad(t, s.machine(t, "client-1"))
	remove(t, kube, old["forced"], new(int64(0))) // Nomad still takes the client for ready
	w.awaitClient(s.clientID(t, "client-1"), api.NodeStatusDisconnected)
	remove(t, kube, old["deleted"], nil)

	must(t, s.Stop(t.Context(), devcluster.NomadKubelet))
	remove(t, kube, old["orphan"], new(int64(0)))
	must(t, nomad.System().GarbageCollect())
	_, _, _ = nomad.Jobs().Deregister(jobID(cluster, old["forced"]), true, nil) // fails if it was collected
	next := map[string]*corev1.Pod{}
	for name := range old {
		next[name] = w.create("after-"+name, name, onClient("client-2"))
	}
	s.start(t, devcluster.NomadKubelet)
	for name, p := range next {
		w.held(p, "in use by pod "+w.ns+"/"+name+" on Nomad client client-1, which is unreachable")
	}
	eventually(t, time.Minute, "the ReadWriteMany pod is replaced", func() error {
		if got := s.awaitReady(t, w.ns, "many", 1); got["client-2"] != 1 {
			return fmt.Errorf("it is on %v", got)
		}
		return nil
	})
	heal()
	for _, p := range next {
		w.ready(p)
	}
}

// An operator frees the volume of a client that will not return. Nomad's garbage collection does not.
//
//test:lane e2e-storage
func TestStorageWritersGoneClient(t *testing.T) {
	long(t)
	for _, collected := range []bool{false, true} {
		t.Run(fmt.Sprint("collected=", collected), func(t *testing.T) {
			s := newStorage(t)
			s.lab(t)
			w, m := s.writers(t), s.machine(t, "client-1")
			defer s.describeIfFailed(t, w.ns)
			sharedClaim(t, w.ns, "data", corev1.ReadWriteOnce)
			old, id := w.ready(w.create("old", "data", onClient(m.Name), impatient)), s.clientID(t, m.Name)
			s.awaitRunningInNomad(t, w.ns)
			s.cutFromNomad(t, m)
			await(t, kube, old, time.Minute, "terminating", terminating)
			want := "which is unreachable"
			if collected {
				want = "which Nomad no longer has"
				w.collect(id)
				awaitNoJob(t, nomad, jobID(cluster, old), time.Minute)
			}
			w.newLeader()
			next := w.create("next", "data")
			_, command, _ := strings.Cut(w.held(next, want), "run: ")
			must(t, m.Kill(t.Context()))
			runAsOperator(t, command)
			w.ready(next)
			must(t, m.Start(t.Context()))
		})
	}
}

// collect makes Nomad's garbage collection take a lost client. That needs the end of all its jobs.
func (w writers) collect(client string) {
	allocs, _, err := w.nomad.Nodes().Allocations(client, nil)
	must(w.t, err)
	for _, a := range allocs {
		if a.Namespace != api.DefaultNamespace || a.DesiredStatus != api.AllocDesiredStatusRun {
			continue
		}
		_, _, err := w.nomad.Jobs().Deregister(a.JobID, false, nil)
		if must(w.t, err); *a.Job.Type == api.JobTypeSystem { // the plugin
			defer func() { _, _, err := w.nomad.Jobs().Register(a.Job, nil); must(w.t, err) }()
		}
	}
	w.awaitClient(client, api.NodeStatusDown)
	eventually(w.t, 30*time.Second, "Nomad has collected the client", func() error {
		must(w.t, w.nomad.System().GarbageCollect())
		if _, _, err := w.nomad.Nodes().Info(client, nil); !connect.NotFound(err) {
			return fmt.Errorf("it exists (error: %v)", err)
		}
		return nil
	})
}

// runAsOperator runs a command of Nomad from an event.
func runAsOperator(t *testing.T, command string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad"), strings.Fields(command)[1:]...)
	cmd.Env = nomadEnv(t)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
}

// With a Node for each client, a pod on another Node waits.
//
//test:lane e2e-storage
func TestStorageWritersNodePerClient(t *testing.T) {
	long(t)
	f := clientNodes{fleet{newTestCluster(t, func(o *devcluster.Options) {
		storageOptions(o)
		o.NodePerClient, o.VMImage, o.Sandbox = true, false, false
	})}}
	f.startLab(t)
	w, nodes := f.writers(t), f.nodes(t, 2)
	defer f.describeIfFailed(t, w.ns)
	f.sharedClaim(t, w.ns, "data", corev1.ReadWriteOnce)
	pods := map[string]*corev1.Pod{}
	label := func(p *corev1.Pod) { p.Labels = map[string]string{"app": "w"} }
	for client, node := range nodes {
		pods[client] = w.create(client, "data", onNode(node), label)
	}
	for winner := range f.awaitReady(t, w.ns, "w", 1) {
		loser := pods[map[string]string{"client-1": "client-2", "client-2": "client-1"}[winner]]
		w.held(loser, "on Nomad client "+winner)
		joiner := w.ready(w.create("joiner", "data", onNode(nodes[winner])))
		remove(t, f.kube, pods[winner], nil)
		remove(t, f.kube, joiner, nil)
		w.ready(loser)
	}
}
