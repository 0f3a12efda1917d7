package vm

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A rescue VM borrows the root claim of a stopped one. Its deletion keeps that claim, and so its snapshots.
func TestDeleteKeepsSnapshotsOfAnotherVM(t *testing.T) {
	for name, annotations := range map[string]map[string]string{
		"mounted": nil,
		"booted":  {translate.AnnotationVMRootVolume: "disk"},
	} {
		t.Run(name, func(t *testing.T) {
			set, root := stoppedVM(design{name: "web"})
			snapshot := bound(vmsnapshot.Snapshot{Name: "good", Sources: []string{root.Name}}.Claim(root))
			rescue := &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: testNamespace, Name: "rescue", Annotations: annotations},
				Spec: corev1.PodSpec{RuntimeClassName: new(vmClass), Volumes: []corev1.Volume{{
					Name: "disk",
					VolumeSource: corev1.VolumeSource{
						PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: root.Name},
					},
				}}},
			}
			s := fakeSession(set, root, snapshot, rescue)
			m, all := mustFind(t, s, rescue.Name)
			d := deletion{power: power{session: s, vm: m}}
			if err := d.plan(all); err != nil {
				t.Fatal(err)
			} else if len(d.erased) > 0 {
				t.Errorf("the deletion erases claims of VM web: %s", d)
			}
		})
	}
}
