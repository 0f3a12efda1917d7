package admission

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A pod keeps the mounts that it was admitted with, and gets no others.
func TestMountsOutliveHostAccess(t *testing.T) {
	var given struct {
		Pod *corev1.Pod
		In  translate.Inputs
	}
	if err := yaml.UnmarshalStrict([]byte(`
Pod:
  metadata: {name: p, namespace: ns, uid: u}
  spec:
    containers: [{name: c, image: i, volumeMounts: [{name: inline, mountPath: /a}, {name: rw, mountPath: /b}]}]
    volumes:
    - {name: inline, nfs: {server: nas, path: /a/b/c}}
    - {name: ro, persistentVolumeClaim: {claimName: data, readOnly: true}}
    - {name: rw, persistentVolumeClaim: {claimName: data}}
In:
  Node: {MHzPerCore: 1000, Network: bridge, HostAccess: {nfsServers: [nas], nfsPaths: ["nas:/a"], csiDrivers: [fs]}}
  Claims:
    data:
      Driver: {attachRequired: false, podInfoOnMount: true}
      Volume: {mountOptions: [sesame], csi: {driver: fs, volumeHandle: sesame, volumeAttributes: {key: sesame}}}
`), &given); err != nil {
		t.Fatal(err)
	}
	pod, in := given.Pod, given.In
	result, err := Admit(pod, in)
	if err != nil {
		t.Fatal(err)
	}
	if job, _ := json.Marshal(result.Job); strings.Contains(string(job), "sesame") {
		t.Errorf("the job has the source of a volume: %s", job)
	}
	if m := result.Mounts; len(m) != 2 || m[0].NFS.Path != "/a" || m[1].ReadOnly ||
		m[1].CSI.PodInfo["csi.storage.k8s.io/pod.uid"] != "u" {
		t.Fatalf("got the mounts %+v", m)
	}
	r, _ := Parse(result.Job.Meta[Meta])
	in.Node.HostAccess = translate.HostAccess{NFSPaths: []string{"nas:/a/b"}}
	if got := r.MountRequest(pod, in); got.Check() != nil || !reflect.DeepEqual(got.Volumes, result.Mounts) {
		t.Errorf("got %+v, want %+v", got.Volumes, result.Mounts)
	}
	in.Claims["data"].Volume.CSI.VolumeHandle = "other"
	if got := r.MountRequest(pod, in).Volumes[1]; got.CSI != nil || got.Pending == "" {
		t.Errorf("got %+v for a replaced volume", got)
	}
}
