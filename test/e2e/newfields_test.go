package e2e

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	certificatesv1beta1 "k8s.io/api/certificates/v1beta1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/cert"
)

func TestVariablesFromFiles(t *testing.T) {
	t.Parallel()
	fromFile := func(name, volume string, optional bool) corev1.EnvVar {
		return corev1.EnvVar{Name: name, ValueFrom: &corev1.EnvVarSource{
			FileKeyRef: &corev1.FileKeySelector{VolumeName: volume, Path: "env", Key: name, Optional: &optional},
		}}
	}
	// The reader mounts neither volume.
	p := pod("files", `echo "$BOTH $(DISK) ${NONE-unset}"; `+obedient)
	p.Spec.Containers[0].Env = []corev1.EnvVar{
		fromFile("DISK", "disk", false), fromFile("MEMORY", "memory", false), fromFile("NONE", "disk", true),
		{Name: "BOTH", Value: "$(DISK)+$(MEMORY)"},
	}
	writer := container("writer", `echo "DISK='d'" >/disk/env; touch /memory/env; `+obedient)
	writer.VolumeMounts = []corev1.VolumeMount{{Name: "disk", MountPath: "/disk"}, {Name: "memory", MountPath: "/memory"}}
	p.Spec.Containers = append(p.Spec.Containers, writer)
	p.Spec.Volumes = []corev1.Volume{emptyDir("disk"), emptyDir("memory")}
	p.Spec.Volumes[1].EmptyDir.Medium = corev1.StorageMediumMemory
	p = await(t, kube, create(t, kube, namespace(t, kube), p), time.Minute, "waiting for a key", func(p *corev1.Pod) bool {
		return running("writer")(p) && waits("CreateContainerConfigError", `key "MEMORY" not found`)(p)
	})

	kubectl(t, "-n", p.Namespace, "exec", p.Name, "-c", "writer", "--", "sh", "-c", `echo "MEMORY='m'" >/memory/env`)
	p = await(t, kube, p, time.Minute, "ready", ready)
	eventually(t, 10*time.Second, "the container prints its variables", func() error {
		if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "c"}); got != "d+m d unset\n" {
			return errors.New(got)
		}
		return nil
	})
	if got, stderr, _ := execIn(t, p, "c", nil, "sh", "-c", "echo $MEMORY"); got != "m\n" {
		t.Errorf("a command has the value %q (%s)", got, stderr)
	}
}

func TestStrictGroups(t *testing.T) {
	t.Parallel()
	ns, r := namespace(t, kube), newTestRegistry(t)
	putLogin(t, ns, "login", r.host, "right")
	image := r.pushFiles(t, "groups", map[string][]byte{
		"etc/passwd": []byte("app:x:1000:1000:" + ns + ":/:/sh\n"), "etc/group": []byte("disk:x:6:app\n"),
	})
	for policy, want := range map[corev1.SupplementalGroupsPolicy]string{
		corev1.SupplementalGroupsPolicyMerge: "1000 6 7 8\n", corev1.SupplementalGroupsPolicyStrict: "1000 7 8\n",
	} {
		p := fromImage(strings.ToLower(string(policy)), image, "login")
		p.Spec.Containers[0].Command[2] = "id -G; " + obedient
		p.Spec.SecurityContext = &corev1.PodSecurityContext{
			RunAsUser: new(int64(1000)), SupplementalGroups: []int64{7}, FSGroup: new(int64(8)),
			SupplementalGroupsPolicy: &policy,
		}
		p = await(t, kube, create(t, kube, ns, p), time.Minute, "ready", ready)
		awaitLog(t, p, want)
		if got, stderr, _ := execIn(t, p, "c", nil, "/sh", "-c", "id -G"); got != want {
			t.Errorf("%s: a command has the groups %q, want %q (%s)", policy, got, want, stderr)
		}
	}
}

func TestTrustBundles(t *testing.T) {
	t.Parallel()
	ns, authorities := namespace(t, kube), map[string]string{}
	for _, name := range []string{"a", "b", "c"} {
		_, key, err := ed25519.GenerateKey(nil)
		must(t, err)
		ca, err := cert.NewSelfSignedCACert(cert.Config{CommonName: name}, key)
		must(t, err)
		text, err := cert.EncodeCertificates(ca)
		must(t, err)
		authorities[name] = string(text)
	}
	signer, prefix := "example.com/"+ns, "example.com:"+ns+":"
	put := func(name, state, text string) {
		bundles := kube.CertificatesV1beta1().ClusterTrustBundles()
		_, err := bundles.Create(t.Context(), &certificatesv1beta1.ClusterTrustBundle{
			ObjectMeta: metav1.ObjectMeta{Name: prefix + name, Labels: map[string]string{"state": state}},
			Spec:       certificatesv1beta1.ClusterTrustBundleSpec{SignerName: signer, TrustBundle: text},
		}, metav1.CreateOptions{})
		must(t, err)
	}
	put("old", "retired", authorities["c"])
	live := &metav1.LabelSelector{MatchLabels: map[string]string{"state": "live"}}
	p := pod("trust", obedient)
	p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "trust", MountPath: "/trust"}}
	p.Spec.Volumes = []corev1.Volume{{Name: "trust"}}
	p.Spec.Volumes[0].Projected = &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
		{ClusterTrustBundle: &corev1.ClusterTrustBundleProjection{Path: "named", Name: new(prefix + "old")}},
		{ClusterTrustBundle: &corev1.ClusterTrustBundleProjection{Path: "none", Name: new(ns), Optional: new(true)}},
		{ClusterTrustBundle: &corev1.ClusterTrustBundleProjection{Path: "live", SignerName: &signer, LabelSelector: live}},
	}}
	p = await(t, kube, create(t, kube, ns, p), time.Minute, "waiting for a bundle", waits("", signer))
	has := func(file string, want ...string) {
		t.Helper()
		slices.Sort(want)
		eventually(t, 20*time.Second, fmt.Sprintf("%s has %d certificates", file, len(want)), func() error {
			if got, stderr, _ := execIn(t, p, "c", nil, "cat", "/trust/"+file); got+stderr != strings.Join(want, "") {
				return errors.New(got + stderr)
			}
			return nil
		})
	}
	put("first", "live", "A comment.\n"+authorities["a"])
	p = await(t, kube, p, time.Minute, "ready", ready)
	has("named", authorities["c"])
	has("none")
	has("live", authorities["a"])
	put("second", "live", authorities["a"]+authorities["b"])
	has("live", authorities["a"], authorities["b"])
}
