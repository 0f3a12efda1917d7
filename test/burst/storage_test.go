package burst

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
)

// sharedClaim creates a claim. It returns the change for a pod that mounts it at /data, and runs a script.
func (s *scene) sharedClaim(name, class string, mode corev1.PersistentVolumeAccessMode, script string) (change string) {
	s.apply("v1", "PersistentVolumeClaim", name,
		fmt.Sprintf("spec: {accessModes: [%s], storageClassName: %s, resources: {requests: {storage: 1Gi}}}", mode, class))
	return fmt.Sprintf(`spec: {runtimeClassName: null, volumes: [{name: v, persistentVolumeClaim: {claimName: %s}}],
  containers: [{name: c, image: "busybox:1.36", command: [sh, -c, %q], volumeMounts: [{name: v, mountPath: /data}]}]}`,
		name, "trap exit TERM; { "+script+"; sleep 1d; } & wait")
}

// The real kubelet and the agent mount the same volumes with the same driver.
//
//test:lane test-burst-short
func TestSharedClaims(t *testing.T) {
	need.File(t, "/dev/fuse")
	s := newScene(t)
	lab, err := storagelab.Start(t.Context(), cluster, binDir)
	s.must(err)
	t.Cleanup(func() {
		s.kubectl("delete", "deployments,pods", "--all") // they need the plugin, and other tests its CPU
		_, _, err := nomad.Jobs().Deregister(storagelab.PluginJob, true, nil)
		s.must(err)
		s.must(lab.Close())
	})
	s.kubectl("create", "secret", "generic", storagelab.SecretName,
		"--from-literal="+storagelab.SecretKey+"="+storagelab.Password)
	// Each pod answers the greetings of all pods.
	greet := s.sharedClaim("many", storagelab.ClassWithSecret, corev1.ReadWriteMany, `cd /data; echo hi >$HOSTNAME.hi
		while sleep 0.5; do for f in *.hi; do [ -s $f.$HOSTNAME ] || cat $f >$f.$HOSTNAME; done; done`)
	s.fill("filler", 1400)
	s.deploy("app", 2, 600, greet)
	s.awaitEvent("app", "BurstRefused", "hostAccess.csiDrivers")

	s.configureAll(storagelab.Allow)
	s.awaitReady("app", 1, 1)
	handle := s.kubectl("get", "pvc", "many", "-o=jsonpath={.spec.volumeName}")
	answered := func(greeters []*corev1.Pod) bool {
		for _, from := range greeters {
			for _, by := range s.pods("app") {
				if data, _ := lab.ReadFile(t.Context(), handle, from.Name+".hi."+by.Name); string(data) != "hi\n" {
					return false
				}
			}
		}
		return true
	}
	first := s.pods("app")
	s.await("each side has read what the other has written", func() bool { return answered(first) })

	// The scheduler selects the virtual node for this claim, although it has no CSINode.
	s.deploy("readers", 2, 100, s.sharedClaim("late", storagelab.ClassLate, corev1.ReadOnlyMany, "true"))
	once := s.sharedClaim("once", storagelab.Class, corev1.ReadWriteOnce, "true")
	s.pod("once", 100, once)
	s.awaitEvent("once", "BurstRefused", "[ReadWriteOnce] never bursts")
	s.awaitReady("readers", 0, 2)

	s.free("filler")
	s.awaitReady("", 5, 0)
	s.await("the replacement has read what was written on Nomad", func() bool { return answered(first) })
	s.await("the Nomad client has unmounted the volume", func() bool { return !lab.Mounted("dev-client", handle) })
	if n := s.events("", "BroughtHome", ""); n != 3 {
		t.Errorf("got %d evictions, want 3", n)
	}
	s.checkSharedWithLabel(once)
	s.checkDoctorKnowsDriver()
}

// checkSharedWithLabel checks that the webhook admits a shared claim, and leaves the default class where only it works.
func (s *scene) checkSharedWithLabel(mount string) {
	const byDefault = "storageclass.kubernetes.io/is-default-class"
	s.kubectl("annotate", "storageclass", storagelab.Class, byDefault+"=true")
	defer s.kubectl("annotate", "storageclass", storagelab.Class, byDefault+"-")
	s.label("run=always")
	s.wantNew(`map\[.*virtual-kubelet`, mount)
	for mode, want := range map[string]string{"ReadWriteOnce": "nomad-host-volume", "ReadWriteMany": storagelab.Class} {
		got, err := kubectl("apiVersion: v1\nkind: PersistentVolumeClaim\nmetadata: {name: new}\n"+
			"spec: {accessModes: ["+mode+"], resources: {requests: {storage: 1Mi}}}",
			"-n", s.ns, "create", "--dry-run=server", "-f-", "-o=jsonpath={.spec.storageClassName}")
		if err != nil || got != want {
			s.Errorf("a claim with %s got the class %q and error %v, want %s", mode, got, err, want)
		}
	}
}

func (s *scene) checkDoctorKnowsDriver() {
	file := filepath.Join(s.TempDir(), "config.yaml")
	s.writeConfig(file, func(c *config.Config) {
		c.VirtualNodes[0].HostAccess.CSIDrivers = []string{storagelab.Driver, "missing"}
	})
	out, _ := exec.Command(filepath.Join(binDir, "nomad-kubelet"), "doctor", "--config", file, "--output=json").Output()
	for _, want := range []string{"needs no attach step", `\"missing\" not found`, "not reported by the agent"} {
		if strings.Count(string(out), want) != 1 {
			s.Errorf("doctor does not say %q for one driver:\n%s", want, out)
		}
	}
}
