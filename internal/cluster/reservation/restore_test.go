package reservation

import (
	"encoding/json"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// onClient returns a pod whose claim has a UID of its own. Without a client, the volume is a host volume of Nomad.
func onClient(uid types.UID, claim, client, handle string, mode corev1.PersistentVolumeAccessMode) Holder {
	pod := &corev1.Pod{}
	pod.Namespace, pod.Name, pod.UID = "ns", "db-0", uid
	pod.Spec.Volumes = []corev1.Volume{{VolumeSource: corev1.VolumeSource{
		PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim},
	}}}
	pv := &corev1.PersistentVolumeSpec{ClaimRef: &corev1.ObjectReference{UID: "claim-of-" + uid}}
	pv.CSI = &corev1.CSIPersistentVolumeSource{
		Driver: translate.CSIDriverHostVolume, VolumeHandle: handle,
		VolumeAttributes: map[string]string{translate.AttributeClient: client},
	}
	h, _ := OfPod(pod, false, map[string]translate.Claim{
		claim: {Volume: pv, AccessModes: []corev1.PersistentVolumeAccessMode{mode}},
	})
	return h
}

func TestClaimFromBackup(t *testing.T) {
	var earlier Holder // as an earlier release has stored it
	if err := json.Unmarshal([]byte(`{"uid":"old","namespace":"ns","name":"db-0","client":"c","allocation":"a",
		"uses":[{"claim":"data","volume":"claim.1","kind":"local","scope":"pod","client":"c"}]}`), &earlier); err != nil {
		t.Fatal(err)
	}
	local, host := onClient("old", "data", "c", "v", rwop), onClient("old", "data", "", "v", rwop)
	for name, c := range map[string]struct {
		running, next Holder
		waits         bool
	}{
		"same directory":                   {local, onClient("new", "data", "c", "v", rwop), true},
		"same directory, renamed claim":    {local, onClient("new", "other", "c", "v", rwop), true},
		"same name, another directory":     {local, onClient("new", "data", "c", "w", rwop), false},
		"same handle, another client":      {local, onClient("new", "data", "d", "v", rwop), false},
		"earlier record":                   {earlier, onClient("new", "data", "c", "v", rwop), true},
		"earlier record of another claim":  {earlier, onClient("new", "other", "c", "v", rwop), false},
		"earlier record of another client": {earlier, onClient("new", "data", "d", "v", rwop), false},
		"host volume":                      {host, onClient("new", "data", "", "v", rwop), true},
		"host volume of another claim":     {host, onClient("new", "other", "", "v", rwop), false},
	} {
		c.running.Client, c.running.Allocation = "c", "a"
		if v := loaded(c.running).Check(c.next); v.Wait != c.waits {
			t.Errorf("%s: got %+v", name, v)
		}
	}
}

func TestHoldersOfAnotherCluster(t *testing.T) {
	shared := func(name string, mode corev1.PersistentVolumeAccessMode, readOnly bool) Holder {
		return holder(name, false, mount{"csi.example.com", "v", mode, readOnly})
	}
	for name, c := range map[string]struct {
		running, next Holder
		waits         bool
	}{
		"local":         {onClient("old", "data", "c", "v", rwo), onClient("new", "data", "c", "v", rwo), true},
		"the same UID":  {onClient("old", "data", "c", "v", rwo), onClient("old", "data", "c", "v", rwo), true},
		"host volume":   {onClient("old", "data", "", "v", rwo), onClient("new", "data", "", "v", rwo), false},
		"ReadWriteOnce": {shared("old", rwo, false), shared("new", rwo, false), true},
		"a reader":      {shared("old", rwo, false), shared("new", rwo, true), false},
		"ReadWriteMany": {shared("old", rwx, false), shared("new", rwx, false), false},
	} {
		c.running.Client, c.running.Allocation, c.running.Foreign.Cluster = "c", "a", "former"
		l := loaded()
		l.Foreign = func() []Holder { return []Holder{c.running} }
		if v := l.Check(c.next); v.Wait != c.waits || v.Wait && !strings.HasSuffix(v.Reason, " of cluster former") {
			t.Errorf("%s: got %+v", name, v)
		}
	}
}

// After a restore of etcd, a StatefulSet replaces a pod whose job still runs.
func TestNoWriterJoinsADeletedPod(t *testing.T) {
	running := onClient("old", "data", "c", "v", rwo)
	running.Client, running.Allocation = "c", "a"
	for _, exists := range []bool{true, false} {
		l := loaded(running)
		l.Exists = func(types.UID) bool { return exists }
		if v := l.Check(onClient("new", "data", "c", "v", rwo)); v.Wait == exists {
			t.Errorf("the pod exists: %v: got %+v", exists, v)
		}
	}
}
