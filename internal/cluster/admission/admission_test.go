package admission

import (
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	prefix   = translate.Domain + "/"
	manifest = `
metadata: {name: p, namespace: ns, uid: u}
spec:
  volumes:
  - {name: first, persistentVolumeClaim: {claimName: first}}
  - {name: second, persistentVolumeClaim: {claimName: second}}
  - {name: kube-api-access-x, projected: {sources: [{serviceAccountToken: {path: token}}]}}
  containers:
  - name: c
    image: /images/disk
    env: [{name: MEMORY, valueFrom: {resourceFieldRef: {resource: requests.memory}}}]
    resources: {requests: {memory: 64Mi}}
    volumeMounts: [{name: kube-api-access-x, mountPath: /token}]`
)

var (
	names = strings.Fields(`constraints affinities sandbox-network image-checksum vm-user-data vm-user-data-from
		vm-network-config vm-network vm-ssh-keys vm-kernel vm-initrd vm-cmdline vm-firmware vm-ready vm-image-path
		vm-cpu-topology vm-hugepages vm-pci-devices vm-root-volume vm-on-stop vm-screen vm-firmware-vars vm-tpm vm-cds
		vm-disk-bus vm-network-card vm-definition vm-unknown`)
	values = strings.Fields(`true false first second suspend shutdown user tap none agent sata 1 2 [ /etc/shadow
		/images/../etc/shadow https://example.com/x`)
	// classes has the annotations of a pod for each RuntimeClass.
	classes = map[string][]string{
		"container": nil, "sandbox": {"sandbox-network", "none"}, "vm": {"vm-kernel", "/images/k", "vm-cmdline", "-vnc"},
		"vm-tap": {"vm-root-volume", "second", "vm-on-stop", "suspend", "vm-tpm", "true",
			"vm-firmware", "/images/code", "vm-firmware-vars", "/images/vars"},
	}
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// running returns an admitted pod that has started.
func running(t *testing.T, class string) (pod *corev1.Pod, in translate.Inputs, result *translate.Result) {
	must(t, yaml.Unmarshal([]byte(manifest), &pod))
	pod.Spec.RuntimeClassName, pod.Annotations = &class, map[string]string{}
	for pair := range slices.Chunk(classes[class], 2) {
		pod.Annotations[prefix+pair[0]] = pair[1]
	}
	c := &pod.Spec.Containers[0]
	if class == "container" {
		pod.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/data"}}
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "first", MountPath: "/d", SubPathExpr: "$(MEMORY)"})
	}
	client := map[string]string{translate.AttributeClient: "a"}
	in.Claims = Record{Volumes: map[string]Volume{
		"first": {Handle: "pvc-1", Attributes: client, Bytes: 1 << 30}, "second": {Handle: "pvc-2", Attributes: client, Bytes: 1 << 30},
	}}.claims(nil)
	in.Node.HostAccess = translate.HostAccess{ImagePaths: []string{"/images"}, HostPaths: []string{"/data"}}
	in.Node.Runtimes = map[string]translate.Runtime{
		"container": {Driver: "docker"}, "sandbox": {Driver: "docker", Sandbox: true}, "vm": {Driver: "qemu"},
		"vm-tap": {Driver: "qemu", Config: map[string]any{"network": "tap"}},
	}
	in.Layout = translate.Layout(pod, &in.Node)
	result, err := Admit(pod, in)
	must(t, err)
	pod.Status.ContainerStatuses = []corev1.ContainerStatus{
		{Name: "c", ContainerID: "id", Image: c.Image, Resources: c.Resources.DeepCopy()},
	}
	return pod, in, result
}

// wantSameFiles checks that a changed pod gets the files of its admission, except for the documented changes. old is
// true for a job without a record.
func wantSameFiles(t *testing.T, pod *corev1.Pod, in translate.Inputs, admitted *translate.Result, old bool) {
	t.Helper()
	r, err := Parse(admitted.Job.Meta[Meta])
	must(t, err)
	if old {
		var stored api.Job
		data, err := json.Marshal(admitted.Job)
		must(t, err)
		must(t, json.Unmarshal(data, &stored))
		r = FromJob(pod, &in.Node, &stored)
	}
	result, err := r.Upkeep(pod, in)
	must(t, err)
	got, want := result.Files, admitted.Files
	if old && len(want.Containers) > 0 {
		want.Containers[0].Size = inputs.Size{} // it cannot be resized
	}
	if want.VM != nil {
		seed := func(d translate.Disk) bool { return d.Label != "" } // the agent writes it only once
		got.VM.Disks, want.VM.Disks = slices.DeleteFunc(got.VM.Disks, seed), slices.DeleteFunc(want.VM.Disks, seed)
		if root := want.VM.Machine.Root; root != nil && shutsDown(pod) {
			root.Suspend = nil
		}
		for i, d := range got.VM.Disks {
			if d.Path == "local/root.qcow2" && d.Base == "" { // a disk that exists needs no image
				got.VM.Disks[i] = want.VM.Disks[i]
			}
		}
		if root := got.VM.Machine.Root; root != nil && root.Base == "" {
			root.Image, root.Base = "/images/disk", "/images/disk"
		}
		if old { // the job has neither vm-ready nor the template of the variables
			got.VM.Lifecycle, want.VM.Definition = want.VM.Lifecycle, vmdefinition.First
			got.VM.Machine.FirmwareVars = strings.Replace(got.VM.Machine.FirmwareVars, "/images/code", "/images/vars", 1)
		}
	}
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("old job: %v, annotations %q:\n got %+v %+v\nwant %+v %+v", old, pod.Annotations, got, got.VM, want, want.VM)
	}
}

func TestChangesGainNothing(t *testing.T) {
	for class := range classes {
		for seed := range uint64(12 * len(names)) {
			random := rand.New(rand.NewPCG(seed, 0))
			pick := func(list []string) string { return list[random.IntN(len(list))] }
			pod, in, admitted := running(t, class)
			c := &pod.Spec.Containers[0]
			pod.Annotations[prefix+names[int(seed)%len(names)]] = pick(values)
			for _, change := range []func(){
				func() { pod.Annotations[prefix+pick(names)] = pick(values) },
				func() { pod.Annotations[translate.AnnotationVMRootVolume] = "first" },
				func() { delete(pod.Annotations, prefix+pick(names)) },
				func() { c.Image = pick(values) },
				func() { c.Resources.Requests["memory"] = resource.MustParse("1Gi") },
				func() { pod.Labels, pod.Finalizers = map[string]string{"a": "b"}, []string{"a/b"} },
				func() { pod.Spec.ActiveDeadlineSeconds = new(int64(5)) },
				func() { pod.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}} },
				func() { in.Node.MHzPerCore, in.Node.MemoryOversubscription = 3333, !in.Node.MemoryOversubscription },
				func() { in.Node.HostAccess = translate.HostAccess{} },
				func() { in.Node.Agent = agentversion.SecondMachine - 1 },
				func() { in.Node.Runtimes, in.Node.Network = nil, translate.NetworkHost },
			} {
				if random.IntN(3) == 0 {
					change()
				}
			}
			wantSameFiles(t, pod, in, admitted, random.IntN(2) == 0)
		}
	}
}

func TestCorrectionsBeforeStart(t *testing.T) {
	pod, in, _ := running(t, "vm")
	r := New(pod, &in.Node)
	pod.Status.ContainerStatuses, pod.Spec.Containers[0].Image = nil, "/etc/shadow"
	if _, err := r.Upkeep(pod, in); err == nil || !strings.Contains(err.Error(), "imagePaths") {
		t.Errorf("a forbidden image: %v", err)
	}
	pod.Spec.Containers[0].Image, pod.Annotations[translate.AnnotationVMUserData] = "/images/other", "corrected"
	result, err := r.Upkeep(pod, in)
	must(t, err)
	if d := result.Files.VM.Disks; d[1].Base != "/images/other" || d[2].Files[0].Data != "corrected" {
		t.Errorf("%+v", d)
	}
}

func FuzzAnnotations(f *testing.F) {
	for i := range names {
		f.Add(uint8(i), values[i%len(values)])
	}
	f.Fuzz(func(t *testing.T, name uint8, value string) {
		pod, in, admitted := running(t, "vm-tap")
		pod.Annotations[prefix+names[int(name)%len(names)]] = value
		if result, err := Admit(pod, in); err == nil && strings.Contains(result.Job.Meta[Meta], "$") {
			t.Error("Nomad would expand the record")
		}
		wantSameFiles(t, pod, in, admitted, false)
	})
}
