package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const releasedAllowlist = `
plugin "qemu" {
  config {
    args_allowlist = ["-m", "-smp", "-device", "-action", "-chardev", "-serial", "-mon", "-drive", "-netdev", "-sandbox",
      "-chroot", "-runas", "-run-with", "-kernel", "-initrd", "-append", "-S"]
  }
}
`

// A VM that an earlier release has suspended resumes. One that it has started keeps running, gets its files, and keeps
// its root volume, also while only the client is upgraded. New VMs start with the Nomad settings of that release.
//
//test:lane upgrade-from
func TestVirtualMachineUpgrade(t *testing.T) {
	needSuspendingRelease(t)
	released := releasedProgram(t)
	programs := t.TempDir()
	install := func(from string, names ...string) {
		t.Helper()
		for _, name := range names {
			data, err := os.ReadFile(filepath.Join(from, name))
			must(t, err)
			must(t, os.WriteFile(programs+"/new", data, 0o755))
			must(t, os.Rename(programs+"/new", filepath.Join(programs, name)))
		}
	}
	install(filepath.Dir(released), "nomad-kubelet", "nomad-kubelet-agent", "nomad-kubelet-runtime")
	if fileExists(released + "-guest") { // from the fourth release on
		install(filepath.Dir(released), "nomad-kubelet-guest")
	}
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.CacheDir, o.BinDir = false, "", programs+string(filepath.ListSeparator)+o.BinDir
		o.ClientHCL = strings.NewReplacer(vmdefinition.CPUMeta, "#", vmdefinition.FirmwareMeta, "#",
			vmdefinition.MachineMeta, "#").Replace(deploynomad.Client)
		o.ExtraNomadHCL += releasedAllowlist
		o.Configure = func(c *config.Config) { c.WebhookAddress = "" } // the release lacks this key
	})
	h.useReleasedVMClass(t)
	ns := namespace(t, h.kube)
	for _, name := range []string{"saved", "data", "running", "other"} {
		_, err := h.kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), newClaim(name, "64Mi"),
			metav1.CreateOptions{})
		must(t, err)
	}
	start := func(name, claim string, more option) *corev1.Pod {
		return create(t, h.kube, ns, vmPod(name, suspending, func(p *corev1.Pod) {
			p.Spec.Volumes[len(p.Spec.Volumes)-1].PersistentVolumeClaim.ClaimName = claim
			p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "pod", VolumeSource: corev1.VolumeSource{
				DownwardAPI: &corev1.DownwardAPIVolumeSource{Items: []corev1.DownwardAPIVolumeFile{
					{Path: "step", FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.annotations['step']"}},
				}},
			}})
			p.Annotations["step"] = name
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "pod", MountPath: "/pod"}}
			p.Spec.Containers[0].Command = []string{"sleep", "1d"}
		}, more))
	}
	// bootAt returns the ID of the guest's boot when the guest has the files of a step.
	bootAt := func(p *corev1.Pod, step string) (boot string) {
		t.Helper()
		eventually(t, 3*time.Minute, p.Name+" has the files of step "+step, func() error {
			out, err := h.execInVM(t, p, "sh", "-c", "pidof sleep >/dev/null && "+readBoot+" /pod/step")
			var found bool
			if boot, found = strings.CutSuffix(out, "\n"+step); !found {
				return fmt.Errorf("got %q and error %v", out, err)
			}
			return nil
		})
		return boot
	}
	suspend := func(p *corev1.Pod, claim string) {
		t.Helper()
		remove(t, h.kube, p, nil)
		awaitGone(t, h.kube, p, 2*time.Minute)
		awaitEventWith(t, h.kube, p, "Suspended", "in claim "+claim)
	}
	saved := start("saved", "saved", mountClaim("data"))
	running := start("running", "running", func(p *corev1.Pod) {
		restored(p) // it does not use this claim
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "other", VolumeSource: corev1.VolumeSource{
			PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "other"},
		}})
	})
	savedBoot, runningBoot := bootAt(saved, "saved"), bootAt(running, "running")
	suspend(saved, "saved")
	change := func(step string) {
		t.Helper()
		patch := fmt.Appendf(nil, `{"metadata":{"annotations":{"step":%q,%q:"other"}}}`, step,
			translate.AnnotationVMRootVolume)
		_, err := h.kube.CoreV1().Pods(ns).Patch(t.Context(), running.Name, types.MergePatchType, patch, metav1.PatchOptions{},
			"status") // the admission policy would refuse the change
		must(t, err)
		if bootAt(running, step) != runningBoot {
			t.Errorf("%s: the running VM has booted again", step)
		}
		if disks, _ := filepath.Glob(h.Dir() + "/*/nomad-kubelet-volumes/*/root.qcow2"); len(disks) != 2 {
			t.Errorf("%s: got root disks %q, want two", step, disks)
		}
	}

	install(binDir(), shipped.ForPods()...)
	token, err := os.ReadFile(h.ManagementTokenFile())
	must(t, err)
	restart := exec.Command(binDir()+"/nomad", "job", "restart", "-address", h.NomadAddress(),
		"-namespace", agentapi.Namespace, "-on-error", "fail", agentapi.Job)
	restart.Env = append(os.Environ(), "NOMAD_TOKEN="+strings.TrimSpace(string(token)))
	if out, err := restart.CombinedOutput(); err != nil {
		t.Fatalf("restart the agent: %v: %s", err, out)
	}
	change("new-agent")

	must(t, h.Stop(t.Context(), devcluster.NomadKubelet))
	install(binDir(), "nomad-kubelet")
	settings, err := os.ReadFile(h.ConfigFile())
	must(t, err)
	must(t, os.WriteFile(h.ConfigFile(), append(settings, "defaultVMNetwork: tap\n"...), 0o644)) // the memory has user
	h.start(t, devcluster.NomadKubelet)
	await(t, h.kube, create(t, h.kube, ns, vmPod("new")), 3*time.Minute, "ready", ready)
	// The client's CPU model does not apply to a saved memory. The refusal shows that the allowlist is in force.
	_, err = h.nomad.Nodes().Meta().Apply(&api.NodeMetaApplyRequest{
		Meta: map[string]*string{vmdefinition.CPUMeta: new("max")},
	}, nil)
	must(t, err)
	await(t, h.kube, create(t, h.kube, ns, vmPod("refused")), time.Minute, "refused", func(p *corev1.Pod) bool {
		return strings.Contains(p.Status.String(), "args_allowlist")
	})
	resumed := start("resumed", "saved", mountClaim("data"))
	change("new-controller")
	if bootAt(resumed, "resumed") != savedBoot {
		t.Error("the suspended VM has booted")
	}
	awaitEvent(t, h.kube, resumed, "NetworkKept")
	suspend(resumed, "saved")
	// The memory of that release also fits the latest machine, as on shared storage.
	latest := start("latest", "saved", func(p *corev1.Pod) { mountClaim("data")(p); definition("2")(p) })
	if bootAt(latest, "latest") != savedBoot {
		t.Error("the suspended VM has booted in the latest machine")
	}
	suspend(latest, "saved")
	suspend(running, "running")
}
