//go:build linux

package volumeops

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/kubernetes/scheme"
	k8stesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/record"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/transfer"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumestore"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A world has the agents' real code, with real files and locks. Its API server is a fake, because a real one does not
// fail between two given requests. TestStorage* in test/e2e has the real components.
type world struct {
	t       *testing.T
	dir     string
	objects k8stesting.ObjectTracker

	mu sync.Mutex
	// onStep is called under mu for each request to the API server, and for each frame to an agent.
	onStep  func() error
	leader  *Service
	agents  map[string]func(net.Conn)
	kill    map[string]func()
	alive   map[string]*sync.RWMutex
	clients []string
	// purged is a client that only Nomad knows to be gone.
	purged string
	// silent is a client whose agent is not connected.
	silent string
	// vm is nil, or runs on client a.
	vm transfer.VM
	// used is what others take of each client's disk.
	used atomic.Int64
}

var (
	claimNames = []string{"data", "logs"}
	storeFiles = []string{".id", ".claims"}
	pvResource = corev1.SchemeGroupVersion.WithResource("persistentvolumes")

	errRefused    = errors.New("refused")
	errAnswerLost = errors.New("the answer was lost")
)

// inWorld runs a test with the claims on client a, and with a clock that waits for nothing.
func inWorld(t *testing.T, test func(*world)) {
	need.Root(t)
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=8m"); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	synctest.Test(t, func(t *testing.T) {
		w := &world{
			t: t, dir: dir, objects: k8stesting.NewObjectTracker(scheme.Scheme, scheme.Codecs.UniversalDecoder()),
			agents: map[string]func(net.Conn){}, kill: map[string]func(){}, clients: []string{"a", "b"},
			alive: map[string]*sync.RWMutex{}, onStep: func() error { return nil },
		}
		for _, name := range claimNames {
			claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "n", Name: name}}
			claim.UID = types.UID(name)
			claim.Spec.VolumeName, claim.Status.Phase = name, corev1.ClaimBound
			pv := localpv.Note(name, "unused", nil)
			pv.UID, pv.Spec.ClaimRef = uuid.NewUUID(), &corev1.ObjectReference{Namespace: "n", Name: name, UID: claim.UID}
			pv.Spec.CSI.VolumeAttributes = map[string]string{translate.AttributeClient: "a"}
			pv.ManagedFields = madeByUs()
			w.must(w.objects.Add(claim), w.objects.Add(pv), os.MkdirAll(w.path("a", name), 0o700),
				os.WriteFile(w.path("a", name, "writes"), nil, 0o600))
		}
		w.locked(func() { w.restart("a"); w.restart("b"); w.restart("leader") })
		t.Cleanup(func() { time.Sleep(time.Hour) }) // afterwards, a goroutine is a leak
		test(w)
	})
}

// madeByUs is what an API server notes in a PersistentVolume of the leader.
func madeByUs() []metav1.ManagedFieldsEntry {
	const fields = `{"f:spec": {"f:csi": {"f:volumeHandle": {}}, "f:claimRef": {"f:uid": {}}}}`
	return []metav1.ManagedFieldsEntry{{Manager: "nomad-kubelet", FieldsV1: metav1.NewFieldsV1(fields)}}
}

func (w *world) must(errs ...error) {
	if w.t.Helper(); errors.Join(errs...) != nil {
		w.t.Error(errors.Join(errs...))
	}
}

func (w *world) locked(f func()) { w.mu.Lock(); defer w.mu.Unlock(); f() }

func (w *world) path(names ...string) string { return filepath.Join(w.dir, filepath.Join(names...)) }

func (w *world) locks(client string) claimlock.Dir { return claimlock.Dir(w.path("locks-" + client)) }

// restart kills a part, and returns the context of the next one. It needs mu.
func (w *world) restart(part string) (ctx context.Context) {
	if kill := w.kill[part]; kill != nil {
		kill()
	}
	switch ctx, w.kill[part] = context.WithCancel(w.t.Context()); part {
	case "leader":
		w.leader = w.lead(ctx)
	case "a", "b":
		s := &transfer.Server{Store: volumestore.Store(w.path(part)), Locks: w.locks(part), Log: hclog.Default()}
		s.Disk = func(string) (fs agentapi.FileSystem, _ error) {
			fs.Bytes.Available = 1<<30 - w.used.Load()
			return fs, nil
		}
		s.VM = func(string) (vm transfer.VM) { w.locked(func() { vm = w.vm }); return vm }
		alive := new(sync.RWMutex) // a real agent starts only after the old one has ended
		if old := w.alive[part]; old != nil {
			alive.Lock()
			go func() { old.Lock(); defer old.Unlock(); alive.Unlock() }()
		}
		w.alive[part] = alive
		w.agents[part] = func(conn net.Conn) { alive.RLock(); defer alive.RUnlock(); s.Serve(ctx, conn) }
	}
	return ctx
}

func (w *world) lead(term context.Context) *Service {
	step := func(do func() error) (err error) {
		w.locked(func() {
			if err = term.Err(); err == nil {
				err = errors.Join(w.onStep(), term.Err())
			}
			if err == nil || errors.Is(err, errAnswerLost) {
				if own := do(); err == nil {
					err = own
				}
			}
		})
		return err
	}
	kube := &fake.Clientset{}
	kube.AddReactor("*", "*", func(a k8stesting.Action) (_ bool, o runtime.Object, err error) {
		if a.GetVerb() == "create" {
			a.(k8stesting.CreateAction).GetObject().(metav1.Object).SetUID(uuid.NewUUID())
			a.(k8stesting.CreateAction).GetObject().(metav1.Object).SetManagedFields(madeByUs())
		}
		err = step(func() (err error) { _, o, err = k8stesting.ObjectReaction(w.objects)(a); return err })
		return true, o, err
	})
	ledger := &reservation.Ledger{}
	ledger.Load(nil)
	return Start(term, Options{
		Kube: kube, Clients: w, Ledger: ledger, Recorder: &record.FakeRecorder{}, Log: hclog.NewNullLogger(),
		Cluster: "ours", Catalog: NewCatalog(), Volumes: w.informer(term), Connected: w.connected,
		OtherJobs: func(context.Context) ([]volumeapi.Job, error) { return nil, nil },
		Nodes:     []Node{{Name: "nomad", Pool: "nomad", Has: func(client) bool { return true }}},
		Dial: func(_ context.Context, client string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			w.locked(func() { go w.agents[client](theirs) })
			return stepConn{ours, func() error { return step(func() error { return nil }) }}, nil
		},
	})
}

type stepConn struct {
	net.Conn
	step func() error
}

func (c stepConn) Write(p []byte) (int, error) {
	err := c.step()
	if err != nil {
		defer c.Close()
	}
	if err != nil && !errors.Is(err, errAnswerLost) {
		return 0, err
	}
	return c.Conn.Write(p)
}

func (w *world) Synced() bool { return true }

func (w *world) DropPurged(context.Context) {
	w.locked(func() { w.clients = slices.DeleteFunc(w.clients, func(id string) bool { return id == w.purged }) })
}

func (w *world) List() (list []client) {
	w.locked(func() {
		for _, id := range w.clients {
			list = append(list, client{ID: id, Name: id, Status: "ready", Eligible: true, Agent: "5"})
		}
	})
	return list
}

func (w *world) Client(id string) (client, bool) {
	list := slices.DeleteFunc(w.List(), func(c client) bool { return c.ID != id })
	return append(list, client{})[0], len(list) > 0
}

type admin struct{}

func (admin) Name() string                                                    { return "admin" }
func (admin) May(context.Context, volumeapi.Verb, types.NamespacedName) error { return nil }

// move runs the command for both claims.
func (w *world) move(r volumeapi.Request) error {
	r.Verb, r.Namespace, r.Claims, r.Apply = volumeapi.Move, "n", claimNames, true
	ours, theirs := net.Pipe()
	var conn *volumeapi.Conn
	w.locked(func() { conn = volumeapi.NewConn(w.restart("command"), ours, ""); go w.leader.Serve(theirs, admin{}) })
	defer conn.Close()
	_ = conn.Send(volumeapi.Message{Request: &r}) // Wait fails, too
	_, err := conn.Wait()
	if err == nil && conn.Finish(volumeapi.Result{}, nil) == nil {
		_, _ = conn.Wait()
	}
	return err
}

func (w *world) volumes() []corev1.PersistentVolume {
	list, err := w.objects.List(pvResource, corev1.SchemeGroupVersion.WithKind("PersistentVolume"), "")
	w.must(err)
	return list.(*corev1.PersistentVolumeList).Items
}

// home returns the client of the claims when all has come to rest, and checks that nothing else is left.
func (w *world) home() string {
	w.t.Helper()
	time.Sleep(time.Minute)
	volumes := w.volumes()
	home := localpv.Client(&volumes[0])
	for _, pv := range volumes {
		if len(volumes) != 2 || localpv.Client(&pv) != home || pv.Annotations[localpv.Moving] != "" {
			w.t.Errorf("one of %d volumes is %s on %q, with %v", len(volumes), pv.Name, localpv.Client(&pv), pv.Annotations)
		}
	}
	found, _ := filepath.Glob(w.path("?", "*"))
	found = slices.DeleteFunc(found, func(p string) bool { return slices.Contains(storeFiles, filepath.Base(p)) })
	if !slices.Equal(found, []string{w.path(home, "data"), w.path(home, "logs")}) {
		w.t.Errorf("the claims are on %s, and the clients have %q", home, found)
	}
	return home
}
