package vm

import (
	"fmt"
	"io"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmaddress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmboot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmimages"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmlan"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A design has all that the objects of a new VM follow from.
type design struct {
	name string
	size
	image                     vmimages.Image
	keys                      string
	userData                  []byte
	screen, uefi, keepAddress bool
	lan, mac                  string
	site                      site.Name
	class                     string
}

// userDataVolume is also the key in the Secret, and the end of its name.
const userDataVolume = "user-data"

func userDataSecret(vm string) string { return vm + "-" + userDataVolume }

func (d design) statefulSet() *appsv1.StatefulSet {
	labels, annotations := map[string]string{labelVM: d.name}, map[string]string{}
	when := func(wanted bool, value string) string { return map[bool]string{true: value}[wanted] }
	for name, value := range map[string]string{
		translate.AnnotationVMRootVolume: "root", translate.AnnotationVMOnStop: onRequest,
		translate.AnnotationVMSSHKeys: d.keys, translate.AnnotationVMReady: d.image.Ready,
		translate.AnnotationImageChecksum: d.image.Checksum, vmlan.Name: d.lan, vmlan.MAC: d.mac,
		translate.AnnotationVMUserDataFrom: when(d.userData != nil, userDataVolume),
		translate.AnnotationVMFirmware:     when(d.uefi, vmboot.UEFI),
		translate.AnnotationVMScreen:       when(d.screen, "true"), vmaddress.Key: when(d.keepAddress, vmaddress.Keep),
	} {
		if value != "" {
			annotations[name] = value
		}
	}
	pod := corev1.PodSpec{
		RuntimeClassName: new(d.site.Object(vmClass)), TerminationGracePeriodSeconds: new(int64(120)),
		AutomountServiceAccountToken: new(false), // root in the guest is not its creator
		Containers: []corev1.Container{{
			Name: "vm", Image: d.image.Image, ImagePullPolicy: corev1.PullIfNotPresent, Stdin: true, TTY: true,
			Ports: []corev1.ContainerPort{{Name: "ssh", ContainerPort: sshPort}},
			Resources: corev1.ResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceCPU: d.cpus.Quantity, corev1.ResourceMemory: d.memory.Quantity},
			},
			// A VM has all this anyway. Saying so lets it run under restricted Pod Security.
			SecurityContext: &corev1.SecurityContext{
				RunAsNonRoot: new(true), AllowPrivilegeEscalation: new(false),
				Capabilities:   &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
				SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
			},
		}},
	}
	if d.userData != nil {
		pod.Volumes = []corev1.Volume{{Name: userDataVolume, VolumeSource: corev1.VolumeSource{
			Secret: &corev1.SecretVolumeSource{SecretName: userDataSecret(d.name)},
		}}}
	}
	return &appsv1.StatefulSet{
		TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: "StatefulSet"}, ObjectMeta: metav1.ObjectMeta{Name: d.name},
		Spec: appsv1.StatefulSetSpec{
			// With the default policy, a corrected template never reaches a pod that is not ready.
			PodManagementPolicy: appsv1.ParallelPodManagement, ServiceName: d.name,
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels, Annotations: annotations}, Spec: pod},
			VolumeClaimTemplates: []corev1.PersistentVolumeClaim{{
				ObjectMeta: metav1.ObjectMeta{Name: "root"},
				Spec: corev1.PersistentVolumeClaimSpec{
					StorageClassName: &d.class, AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
					Resources: corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: d.disk.Quantity}},
				},
			}},
		},
	}
}

// secretFor keeps user-data out of the pod, because it can have passwords.
func secretFor(vm string, userData []byte) *corev1.Secret {
	if userData == nil {
		return nil
	}
	return &corev1.Secret{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Secret"},
		ObjectMeta: metav1.ObjectMeta{Name: userDataSecret(vm), Labels: map[string]string{nameLabel: vm}},
		Data:       map[string][]byte{userDataVolume: userData},
	}
}

// nameLabel marks the Secret that this command has made for a VM.
const nameLabel = "app.kubernetes.io/instance"

// writeManifest writes objects as a user would: without a status, and without empty fields.
func writeManifest(out io.Writer, as format, objects ...runtime.Object) error {
	list := unstructured.UnstructuredList{Object: map[string]any{"apiVersion": "v1", "kind": "List"}}
	for _, object := range objects {
		fields, err := runtime.DefaultUnstructuredConverter.ToUnstructured(object)
		if err != nil {
			return err
		}
		prune(fields)
		list.Items = append(list.Items, unstructured.Unstructured{Object: fields})
	}
	if as == "json" {
		return as.write(out, list.UnstructuredContent())
	}
	for i, item := range list.Items {
		if i > 0 {
			fmt.Fprintln(out, "---")
		}
		if err := as.write(out, item.Object); err != nil {
			return err
		}
	}
	return nil
}

func prune(value any) {
	switch v := value.(type) {
	case []any:
		for _, item := range v {
			prune(item)
		}
	case map[string]any:
		for key, field := range v {
			prune(field)
			if inner, isMap := field.(map[string]any); field == nil || key == "status" || isMap && len(inner) == 0 {
				delete(v, key)
			}
		}
	}
}
