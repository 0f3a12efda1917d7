package vm

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	k8stesting "k8s.io/client-go/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/cloudinit"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

var (
	claimResource = corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims")
	podResource   = corev1.SchemeGroupVersion.WithResource("pods")
)

func runningPod(set *appsv1.StatefulSet) *corev1.Pod {
	t := set.Spec.Template.DeepCopy()
	pod := &corev1.Pod{ObjectMeta: t.ObjectMeta, Spec: t.Spec, Status: corev1.PodStatus{Phase: corev1.PodRunning}}
	pod.Namespace, pod.Name, pod.UID = testNamespace, set.Name+"-0", "pod"
	pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("StatefulSet"))}
	return pod
}

func putOrder(claim *corev1.PersistentVolumeClaim, o vmorder.Order) {
	data, _ := json.Marshal(o)
	metav1.SetMetaDataAnnotation(&claim.ObjectMeta, vmorder.Annotation, string(data))
}

// lead answers each write of an order at once. An error of answer is a lost reply to a write that is stored.
func lead(s *session, answer func(*vmorder.Order) error) {
	kube := s.kube.(*fake.Clientset)
	kube.PrependReactor("update", "persistentvolumeclaims", func(a k8stesting.Action) (bool, runtime.Object, error) {
		claim := a.(k8stesting.UpdateAction).GetObject().(*corev1.PersistentVolumeClaim)
		o := vmorder.Of(claim)
		lost := answer(&o)
		putOrder(claim, o)
		return true, claim, errors.Join(kube.Tracker().Update(claimResource, claim, claim.Namespace), lost)
	})
}

// The order of a suspend is done when qemu has ended, and so before the pod is gone. A verb that has waited for the
// order of a killed command always arrives then.
func TestVerbsRightAfterSuspend(t *testing.T) {
	for name, run := range map[string]func(context.Context, power) error{
		"stop": func(ctx context.Context, p power) error { return p.stop(ctx) },
		"resize": func(ctx context.Context, p power) error {
			return resize{p, size{memory: quantity{Quantity: resource.MustParse("2Gi")}}}.run(ctx)
		},
	} {
		t.Run(name, func(t *testing.T) {
			set, root := stoppedVM(design{name: "web"})
			set.Generation = 2
			putOrder(root, vmorder.Order{ID: "a", Kind: vmorder.Suspend, State: vmorder.Done})
			root.Annotations[vmorder.StoppedAnnotation] = vmorder.Stopped{Generation: 2, Suspended: true}.String()
			pod := runningPod(set)
			pod.DeletionTimestamp = new(metav1.Now())
			s := fakeSession(set, root, pod)
			m, _, err := s.findIdle(t.Context(), "web")
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			err = run(ctx, power{session: s, vm: m})
			_ = s.kube.(*fake.Clientset).Tracker().Delete(podResource, testNamespace, pod.Name)
			if m, _ = mustFind(t, s, "web"); err == nil || m.state() != "Suspended" {
				t.Errorf("got the error %v and the state %s for a VM with a saved memory, want a refusal", err, m.state())
			}
		})
	}
}

// The user has deleted a VM with kubectl, and kept only the snapshot of its data disk.
func TestLaterVMKeepsPartOfEarlierSnapshot(t *testing.T) {
	set, root := stoppedVM(design{name: "web"})
	data := root.DeepCopy()
	data.Name, data.UID = "data-web-0", ""
	of := vmsnapshot.Snapshot{Name: "good", Sources: []string{root.Name, data.Name}}
	kept := madeAt(of.Claim(madeAt(data, "earlier", 1)), "copy", 2)
	root.UID = ""
	s := fakeSession(set, madeAt(root, "later", 3), kept)
	m, all := mustFind(t, s, "web")
	d := deletion{power: power{session: s, vm: m}}
	if err := d.plan(all); err != nil || strings.Contains(d.String(), kept.Name) {
		t.Errorf("%v: %s", err, d)
	}
}

// The API server stores Confirmed, and then the network fails. The leader replaces the disks.
func TestRestoreWhoseConfirmationHasNoReply(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set, root := stoppedVM(design{name: "web"})
		s := fakeSession(set, root, bound(vmsnapshot.Snapshot{Name: "good", Sources: []string{root.Name}}.Claim(root)))
		var down error
		lead(s, func(o *vmorder.Order) error {
			switch o.State {
			case vmorder.Placed:
				o.State = vmorder.Accepted
			case vmorder.Started:
				o.State = vmorder.Prepared
			case vmorder.Confirmed:
				down = errors.New("connection lost")
			}
			return down
		})
		s.kube.(*fake.Clientset).PrependReactor("*", "*", func(k8stesting.Action) (bool, runtime.Object, error) {
			return down != nil, nil, down
		})
		m, all := mustFind(t, s, "web")
		from, _ := s.findSnapshot(all, "web", "good")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		err := (&restore{power: power{session: s, vm: m}, from: from}).run(ctx)
		down = nil
		if o, _ := s.orderIn(t.Context(), root); o.State != vmorder.Confirmed || err == nil {
			t.Fatalf("the order is %s: %v", o.State, err)
		} else if strings.Contains(err.Error(), "is not restored") {
			t.Errorf("the order is confirmed, and the command says: %v", err)
		}
	})
}

// The pod ends during the save, as in a drain.
func TestFailedSuspendOfEndedGuest(t *testing.T) {
	set, root := stoppedVM(design{name: "web"})
	set.Spec.Replicas = new(int32(1))
	s := fakeSession(set, root, runningPod(set))
	lead(s, func(o *vmorder.Order) error {
		if o.State == vmorder.Placed {
			o.State = vmorder.Accepted
			return nil
		}
		o.State, o.Message = vmorder.Failed, "the VM is being shut down"
		return s.kube.(*fake.Clientset).Tracker().Delete(podResource, testNamespace, "web-0")
	})
	m, _ := mustFind(t, s, "web")
	if err := (power{session: s, vm: m}).suspend(t.Context()); err == nil || strings.Contains(err.Error(), "guest goes on") {
		t.Errorf("the pod is gone, and the command says: %v", err)
	}
}

// If the order's command was killed, other verbs wait for the end of the order.
func TestVerbWaitsForCopyOfKilledRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set, root := stoppedVM(design{name: "web"})
		o := vmorder.Order{ID: "a", Kind: vmorder.Restore, Snapshot: "good", State: vmorder.Confirmed}
		putOrder(root, o)
		s := fakeSession(set, root)
		defer time.AfterFunc(time.Minute, func() {
			o.State = vmorder.Done
			putOrder(root, o)
			_ = s.kube.(*fake.Clientset).Tracker().Update(claimResource, root, testNamespace)
		}).Stop()
		if _, _, err := s.findIdle(t.Context(), "web"); err != nil {
			t.Error(err)
		}
	})
}

// An interrupted vm delete leaves a root claim that only the pod keeps.
func TestStopOfVMWhoseRootClaimIsDeleted(t *testing.T) {
	set, root := stoppedVM(design{name: "web"})
	set.Spec.Replicas, root.DeletionTimestamp = new(int32(1)), new(metav1.Now())
	s := fakeSession(set, root, runningPod(set))
	m, _, err := s.findIdle(t.Context(), "web")
	if err == nil {
		err = power{session: s, vm: m}.stop(t.Context())
	}
	if err == nil {
		t.Error("the stop has ended the pod, which erases the disk")
	}
}

func TestOtherSpellingsOfDisableRoot(t *testing.T) {
	const header = "#cloud-config\n"
	for name, text := range map[string]string{
		"JSON":         header + `{"disable_root": false}` + "\n",
		"quoted key":   header + `"disable_root": false` + "\n",
		"indented":     header + "  disable_root: false\n",
		"space":        header + "disable_root : false\n",
		"next line":    header + "disable_root:\n  false\n",
		"no value":     header + "disable_root:\n",
		"another word": header + "disable_root: n\n",
		"archive":      "#cloud-config-archive\n- content: |\n    #cloud-config\n    disable_root: false\n",
		"make-mime": "Content-Type: multipart/mixed; boundary=\"b\"\nMIME-Version: 1.0\n\n--b\n" +
			"Content-Type: text/cloud-config; charset=\"utf-8\"\nMIME-Version: 1.0\nContent-Transfer-Encoding: base64\n\n" +
			base64.StdEncoding.EncodeToString([]byte(header+"disable_root: false\n")) + "\n\n--b--\n",
	} {
		c := &create{design: design{keys: `restrict,command="backup" ` + annKey.line(), userData: []byte(text)}}
		if c.checkUserData() == nil {
			t.Errorf("%s: the backup key gets a shell as root", name)
		}
		harmless := strings.NewReplacer("false", "true", ": n", ": yes", ":\n", ": true\n").Replace(text)
		if c.userData = []byte(harmless); name != "make-mime" && name != "next line" && c.checkUserData() != nil {
			t.Errorf("%s: %q is refused: %v", name, harmless, c.checkUserData())
		}
	}
	for text, opens := range map[string]bool{
		"#include\nhttps://example.com/a\n": true, "#!/bin/sh\necho '#include <stdio.h>' >a.c\n": false,
		"Content-Type: multipart/mixed; boundary=b\nMIME-Version: 1.0\n\n--b\n\n#!/bin/sh\n--b--\n": false,
	} {
		if cloudinit.UserData(text).MayOpenRoot() != opens {
			t.Errorf("%q: want %v", text, opens)
		}
	}
}
