package translate

import (
	"encoding/json"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The job tells a read-only volume from a read-only mount, for each source and each way to be read-only.
func TestReadOnlyVolumes(t *testing.T) {
	csi := func(driver string, attributes map[string]string) corev1.PersistentVolumeSource {
		return corev1.PersistentVolumeSource{
			CSI: &corev1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: "v", VolumeAttributes: attributes},
		}
	}
	sources := map[string]corev1.PersistentVolumeSource{
		"local claim": csi(CSIDriverHostVolume, map[string]string{AttributeClient: "client"}),
		"host volume": csi(CSIDriverHostVolume, nil), "Nomad's CSI": csi(CSIDriverNomad, nil), "CSI": csi("a.test", nil),
		"NFS":      {NFS: &corev1.NFSVolumeSource{Server: "nfs.test", Path: "/v"}},
		"hostPath": {HostPath: &corev1.HostPathVolumeSource{Path: "/data/v"}},
	}
	ways := map[string]func(*corev1.Pod, *Claim){
		"mount":    func(p *corev1.Pod, _ *Claim) { p.Spec.Containers[0].VolumeMounts[0].ReadOnly = true },
		"claim":    func(p *corev1.Pod, _ *Claim) { p.Spec.Volumes[0].PersistentVolumeClaim.ReadOnly = true },
		"accesses": func(_ *corev1.Pod, c *Claim) { c.AccessModes[0] = corev1.ReadOnlyMany },
		"source": func(p *corev1.Pod, c *Claim) {
			switch v := c.Volume; {
			case v.CSI != nil:
				v.CSI.ReadOnly = true
			case v.NFS != nil:
				v.NFS.ReadOnly = true
			default:
				p.Spec.Volumes[0].PersistentVolumeClaim.ReadOnly = true
			}
		},
	}
	for name, source := range sources {
		for way, change := range ways {
			t.Run(name+"/"+way, func(t *testing.T) {
				pod, in, claim := podWith(func(*corev1.Pod, *corev1.Container) {}), testInputs(), boundTo("/v")["data"]
				pod.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(2000))}
				pod.Spec.Volumes = []corev1.Volume{{Name: "data"}}
				pod.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
				pod.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "data", MountPath: "/v", SubPath: "sub"}}
				claim.Volume.PersistentVolumeSource = *source.DeepCopy()
				claim.Driver = &storagev1.CSIDriverSpec{AttachRequired: new(false)}
				change(pod, &claim)
				in.Claims = map[string]Claim{"data": claim}
				in.Node.HostAccess.HostPaths, in.Node.HostAccess.CSIDrivers = []string{"/data"}, []string{"a.test"}
				in.Node.HostAccess.NFSServers = []string{"nfs.test"}
				res, err := Job(pod, in)
				if err != nil {
					t.Fatal(err)
				}
				var got runtimespec.Container
				if err := json.Unmarshal([]byte(res.Job.TaskGroups[0].Tasks[0].Env[runtimespec.Variable]), &got); err != nil {
					t.Fatal(err)
				}
				writable := way == "mount"
				if slices.Contains(got.Writable, "/v") != writable || got.SubPaths["/v"].Exists == writable {
					t.Errorf("got the writable volumes %q and the subPaths %+v", got.Writable, got.SubPaths)
				}
				regroups := len(got.Groups) > 0
				for _, m := range Mounts(pod, in) {
					regroups = regroups || m.Group != nil && !m.Group.DriverOnly
				}
				if regroups && !writable {
					t.Error("fsGroup is applied")
				}
			})
		}
	}
}
