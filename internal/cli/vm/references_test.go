package vm

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
)

func TestNameMeansOneVM(t *testing.T) {
	db, root := stoppedVM(design{name: "db"})
	if _, _, err := fakeSession(db, root).find(t.Context(), "db-0"); err == nil || !strings.Contains(err.Error(), "VM db has a pod") {
		t.Errorf("got %v for the name of a pod", err)
	}
	namesake := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: testNamespace, Name: "db"}, Spec: db.Spec.Template.Spec}
	if _, _, err := fakeSession(db, root, namesake).find(t.Context(), "db"); err == nil || !strings.Contains(err.Error(), "both") {
		t.Errorf("got %v for a name that two VMs have", err)
	}
}

// A claim is made at an hour, and gets its volume then. A restore of Kubernetes makes it anew with that volume.
func madeAt(claim *corev1.PersistentVolumeClaim, uid types.UID, hour int) *corev1.PersistentVolumeClaim {
	claim = claim.DeepCopy()
	if claim.UID == "" {
		claim.Spec.VolumeName, claim.Status.Phase = "pvc-"+string(uid), corev1.ClaimBound
	}
	claim.UID, claim.CreationTimestamp = uid, metav1.NewTime(time.Unix(int64(hour)*3600, 0))
	return claim
}

func TestSnapshotBelongsToOneDisk(t *testing.T) {
	set, blank := stoppedVM(design{name: "web"})
	blank.UID = ""
	root := madeAt(blank, "first", 1)
	copied := madeAt(vmsnapshot.Snapshot{Name: "good", Sources: []string{root.Name}}.Claim(root), "copy", 2)
	firstFormat := copied.DeepCopy()
	delete(firstFormat.Annotations, vmsnapshot.SourceUID)
	for name, c := range map[string]struct {
		root, copied *corev1.PersistentVolumeClaim
		want         string
	}{
		"its VM":                       {root, copied, complete},
		"a later VM":                   {madeAt(blank, "later", 3), copied, orphaned},
		"restored":                     {madeAt(root, "new", 5), madeAt(copied, "new copy", 4), complete},
		"a later VM, restored":         {madeAt(madeAt(blank, "later", 3), "new", 4), madeAt(copied, "new copy", 5), orphaned},
		"first format":                 {root, firstFormat, complete},
		"first format, and a later VM": {madeAt(blank, "later", 3), firstFormat, orphaned},
		"first format, restored":       {madeAt(root, "new", 5), madeAt(firstFormat, "new copy", 4), complete},
	} {
		t.Run(name, func(t *testing.T) {
			s := fakeSession(set, c.root, c.copied)
			m, all := mustFind(t, s, "web")
			found, err := s.findSnapshot(all, "web", "good")
			if err != nil || found.state() != c.want {
				t.Fatalf("got the error %v, or another state than %s", err, c.want)
			}
			d := deletion{power: power{session: s, vm: m}}
			refusal := (&restore{power: d.power, from: found}).check(all)
			if err := d.plan(all); err != nil || (refusal == nil) != (c.want == complete) || (len(d.erased) == 2) != (refusal == nil) {
				t.Errorf("restore says %v, and delete says %v: %s", refusal, err, d)
			}
		})
	}
	s := fakeSession(copied)
	if err := s.deleteSnapshot(t.Context(), "web", "good", true); err != nil {
		t.Errorf("deleting the snapshot of a deleted VM: %v", err)
	}
}
