package translate

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestDirectoriesInVolumesOfFiles(t *testing.T) {
	// Each of three paths has 1,500 levels, of which only the first 1,000 can be common.
	paths := func(common bool) (all []string) {
		for i := range 3 {
			first := fmt.Sprint(i, "/")
			if common {
				first = "c/"
			}
			all = append(all, fmt.Sprint(strings.Repeat(first, 1000), i, strings.Repeat("/d", 499), "/f"))
		}
		return all
	}
	type change func(s *corev1.VolumeProjection, c *corev1.Container, path string)
	for name, change := range map[string]change{
		"configMap": func(s *corev1.VolumeProjection, _ *corev1.Container, path string) {
			s.ConfigMap = &corev1.ConfigMapProjection{Items: []corev1.KeyToPath{{Key: "k", Path: path}}, Optional: new(true)}
		},
		"secret": func(s *corev1.VolumeProjection, _ *corev1.Container, path string) {
			s.Secret = &corev1.SecretProjection{Items: []corev1.KeyToPath{{Key: "k", Path: path}}, Optional: new(true)}
		},
		"downwardAPI": func(s *corev1.VolumeProjection, _ *corev1.Container, path string) {
			s.DownwardAPI = &corev1.DownwardAPIProjection{Items: []corev1.DownwardAPIVolumeFile{
				{Path: path, FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.name"}},
			}}
		},
		"token": func(s *corev1.VolumeProjection, _ *corev1.Container, path string) {
			s.ServiceAccountToken = &corev1.ServiceAccountTokenProjection{Path: path}
		},
		"subPath": func(_ *corev1.VolumeProjection, c *corev1.Container, path string) {
			at := fmt.Sprint("/part", len(c.VolumeMounts))
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "v", MountPath: at, SubPath: path})
		},
		"mount point": func(_ *corev1.VolumeProjection, c *corev1.Container, path string) {
			c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: "disk", MountPath: "/v/" + path})
		},
	} {
		for _, common := range []bool{true, false} {
			_, err := Job(podWith(func(p *corev1.Pod, c *corev1.Container) {
				v := &corev1.ProjectedVolumeSource{Sources: make([]corev1.VolumeProjection, 3)}
				p.Spec.Volumes = []corev1.Volume{{Name: "v"}, {Name: "disk"}}
				p.Spec.Volumes[0].Projected, p.Spec.Volumes[1].EmptyDir = v, &corev1.EmptyDirVolumeSource{}
				c.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
				for i, path := range paths(common) {
					change(&v.Sources[i], c, path)
				}
			}), testInputs())
			if common && err != nil || !common && !strings.Contains(fmt.Sprint(err), "limit of 4,096 directories") {
				t.Errorf("%s with common directories %v: %.300v", name, common, err)
			}
		}
	}
}
