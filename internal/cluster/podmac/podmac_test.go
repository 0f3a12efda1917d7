package podmac

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const seven, eight = "00:50:56:00:00:07", "00:50:56:00:00:08"

// A lab has a Keeper whose cache stays empty, as if it were behind.
type lab struct {
	*testing.T
	kube   *fake.Clientset
	keeper *Keeper
}

func newLab(t *testing.T) lab {
	kube := fake.NewClientset()
	return lab{t, kube, New(kube, informers.NewSharedInformerFactory(kube, 0), "", func() {})}
}

func (l lab) add(name, namespace string, change ...func(*corev1.PersistentVolume)) {
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: name, UID: types.UID(name)}}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverHostVolume, VolumeHandle: name}
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: namespace, Name: "root-" + name}
	for _, f := range change {
		f(pv)
	}
	if err := l.kube.Tracker().Add(pv); err != nil {
		l.Fatal(err)
	}
}

func (l lab) take(volume, lan, mac string) (refusal string) {
	pv, err := l.kube.CoreV1().PersistentVolumes().Get(l.Context(), volume, metav1.GetOptions{})
	if err == nil {
		card := reservation.Card{Station: vmlan.Station{LAN: lan, MAC: mac}, LANs: []string{lan}}
		refusal, err = l.keeper.Take(l.Context(), pv, card)
	}
	if err != nil {
		l.Error(err)
	}
	return refusal
}

func TestVolumeKeepsOneMAC(t *testing.T) {
	l := newLab(t)
	l.add("erp", "sales")
	l.add("crm", "sales")
	l.add("spy", "other")
	for i, step := range []struct{ volume, lan, mac, want string }{
		{"erp", "office", seven, ""},
		{"crm", "office", seven, "MAC " + seven + " in LAN office belongs to the VM of claim root-erp"},
		{"spy", "office", seven, "belongs to a VM of another namespace"},
		{"spy", "lab", seven, ""},
		{"erp", "office", seven, ""},
		{"erp", "lab", seven, "another namespace"},
		{"crm", "office", seven, "root-erp"}, // a refused VM keeps what it had
		{"erp", "office", eight, ""},
		{"crm", "office", seven, ""},
		{"spy", "office", eight, "another namespace"},
		{"erp", "", "", ""},
		{"spy", "office", eight, ""},
	} {
		got := l.take(step.volume, step.lan, step.mac)
		leaks := step.volume == "spy" && (strings.Contains(got, "erp") || strings.Contains(got, "sales"))
		if !strings.Contains(got, step.want) || step.want == "" && got != "" || leaks {
			t.Fatalf("step %d, %+v: got %q", i, step, got)
		}
	}
}

func TestWhichVolumesKeepTheirMAC(t *testing.T) {
	released := func(policy corev1.PersistentVolumeReclaimPolicy) func(*corev1.PersistentVolume) {
		return func(pv *corev1.PersistentVolume) {
			pv.Status.Phase, pv.Spec.PersistentVolumeReclaimPolicy = corev1.VolumeReleased, policy
		}
	}
	onNFS := func(pv *corev1.PersistentVolume) { pv.Spec.CSI, pv.Spec.NFS = nil, &corev1.NFSVolumeSource{} }
	label := func(pv *corev1.PersistentVolume) { pv.Labels = vmlan.Station{LAN: "office", MAC: seven}.Labels() }
	for name, tc := range map[string]struct {
		change func(*corev1.PersistentVolume)
		keeps  bool
	}{
		"retained":        {released(corev1.PersistentVolumeReclaimRetain), true},
		"deleted":         {released(corev1.PersistentVolumeReclaimDelete), false},
		"the same disk":   {func(pv *corev1.PersistentVolume) { pv.Spec.CSI.VolumeHandle = "new" }, false},
		"of another site": {func(pv *corev1.PersistentVolume) { pv.Labels[site.Label] = "paris" }, false},
		"on NFS":          {onNFS, true},
	} {
		l := newLab(t)
		l.add("old", "a", label, tc.change)
		l.add("new", "a")
		if got := l.take("new", "office", seven); (got != "") != tc.keeps {
			t.Errorf("a volume that is %s: got %q", name, got)
		}
	}
}

func TestOneOfManyGetsMAC(t *testing.T) {
	l := newLab(t)
	var all sync.WaitGroup
	var owners atomic.Int32
	for i := range 20 {
		l.add(fmt.Sprint(i), "a")
		all.Go(func() {
			if l.take(fmt.Sprint(i), "office", seven) == "" {
				owners.Add(1)
			}
		})
	}
	if all.Wait(); owners.Load() != 1 {
		t.Errorf("got %d owners", owners.Load())
	}
}

// A move deletes the PersistentVolume, and creates it again. The leader can end in between.
func TestMACOutlastsMove(t *testing.T) {
	l := newLab(t)
	l.add("erp", "a")
	l.add("spy", "b")
	l.take("erp", "office", seven)
	dies := true
	l.kube.PrependReactor("create", "persistentvolumes", func(a clienttesting.Action) (bool, runtime.Object, error) {
		return dies && a.(clienttesting.CreateAction).GetObject().(metav1.Object).GetName() == "erp", nil, context.Canceled
	})
	for _, want := range []error{context.Canceled, nil} {
		_, err := localpv.Replace(l.Context(), l.kube.CoreV1().PersistentVolumes(), "erp",
			func(*corev1.PersistentVolume) bool { return dies })
		if !errors.Is(err, want) || l.take("spy", "office", seven) == "" {
			t.Fatalf("after a replacement with the error %v, another volume has got the MAC", err)
		}
		dies = false
	}
}
