package e2e

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/remotecommand"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// badAcceleratorClass is the RuntimeClass of VMs with an accelerator that qemu does not support.
const badAcceleratorClass = "nomad-vm-future"

// addBadAccelerator adds [badAcceleratorClass] to the runtimes of a virtual node.
func addBadAccelerator(n *config.VirtualNode) {
	n.Runtimes[badAcceleratorClass] = translate.Runtime{
		Driver: "qemu", Config: map[string]any{"accelerator": "quantum"}}
}

// vmPod returns a pod with the demo VM. The VM boots from its kernel, because that is faster than from its disk.
func vmPod(name string, opts ...option) *corev1.Pod {
	opts = append([]option{func(p *corev1.Pod) {
		class, grace := "nomad-vm", int64(60)
		p.Annotations = map[string]string{
			translate.AnnotationVMKernel: devcluster.VMKernelPath,
			translate.AnnotationVMInitrd: devcluster.VMInitrdPath,
			// The last three shorten an emulated boot.
			translate.AnnotationVMCmdline: "console=ttyS0 quiet panic=10 no_timer_check mitigations=off cryptomgr.notests no5lvl",
		}
		p.Spec.RuntimeClassName, p.Spec.TerminationGracePeriodSeconds = &class, &grace
		p.Spec.Containers = []corev1.Container{{
			Name: "c", Image: "scratch", Stdin: true, TTY: true,
			Ports: []corev1.ContainerPort{{ContainerPort: 8080}},
			Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{
				corev1.ResourceCPU: resource.MustParse("500m"), corev1.ResourceMemory: resource.MustParse("192Mi"),
			}},
			ReadinessProbe: &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 10, ProbeHandler: corev1.ProbeHandler{
				Exec: &corev1.ExecAction{Command: []string{"test", "-e", "/seed/user-data"}}}},
		}}
	}}, opts...)
	return pod(name, "", opts...)
}

// A VM boots from a disk, under restricted Pod Security. Its console is the log of the container, and its server responds
// at the pod's address. When the pod is deleted, the power button shuts the guest down within the grace period.
func TestVirtualMachine(t *testing.T) {
	t.Parallel()
	p := create(t, kube, restrictedNamespace(t), vmPod("vm", restricted, func(p *corev1.Pod) {
		p.Annotations, p.Spec.NodeSelector, p.Spec.Tolerations = nil, nil, nil // the class selects the node
		p.Spec.Containers[0].Image, p.Spec.Containers[0].ReadinessProbe = devcluster.VMImagePath, nil
	}))
	p = await(t, kube, p, 60*time.Second, "ready", ready)
	console := func() string { return logs(t, kube, p, &corev1.PodLogOptions{}) }
	eventually(t, 120*time.Second, "the guest has booted", func() error {
		if out := console(); !strings.Contains(out, "demo-vm is up") {
			return fmt.Errorf("console: %q", out)
		}
		return nil
	})
	if out := console(); !strings.Contains(out, "SeaBIOS") {
		t.Errorf("got log %.200q, want it to contain the messages of the firmware", out)
	}
	eventually(t, 30*time.Second, "the server in the guest responds", func() error {
		resp, err := (&http.Client{Timeout: 5 * time.Second}).Get("http://" + p.Status.PodIP + ":8080/")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		if err == nil && !strings.Contains(string(body), "Hello from a VM pod") {
			err = fmt.Errorf("got page %q", body)
		}
		return err
	})
	// The guest starts its server before the guest program, and this pod has no probe that waits for that.
	awaitEvent(t, kube, p, "GuestProgram")
	wantMachine(t, p)
	wantThirdMachine(t, p)
	start := time.Now()
	shutDownVM(t, p)
	t.Logf("the pod was removed after %.1f s", time.Since(start).Seconds())
	awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
}

// A VM supports exec probes, exec, attach, hooks, and user-data from a Secret. A reboot in the guest is not a restart
// of the container.
//
//test:lane e2e-heavy
func TestVirtualMachinePodFeatures(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	userData := "#cloud-config\npassword: s3cret\n"
	if _, err := kube.CoreV1().Secrets(ns).Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Name: "seed"}, StringData: map[string]string{"user-data": userData},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	start := time.Now()
	p := create(t, kube, ns, vmPod("vm", func(p *corev1.Pod) {
		p.Annotations[translate.AnnotationVMUserDataFrom] = "seed"
		p.Spec.Volumes = append(p.Spec.Volumes, seedVolume)
		p.Annotations[translate.AnnotationVMSSHKeys] = "ssh-ed25519 AAAA me"
		p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{
			corev1.ResourceEphemeralStorage: resource.MustParse("3Gi"),
		}
		p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{
			Exec: &corev1.ExecAction{Command: []string{"sh", "-c", "echo the hook ran >/dev/console"}},
		}}
	}))
	// When the pod is ready, the guest program responds, because the probe is a command.
	p = await(t, kube, p, 120*time.Second, "ready", ready)
	t.Logf("the readiness probe, a command in the guest, succeeded after %.1f s", time.Since(start).Seconds())

	start = time.Now()
	out, errOut, code := execIn(t, p, "c", nil, "sh", "-c", "echo out; echo err >&2; exit 7")
	if out != "out\n" || errOut != "err\n" || code != 7 {
		t.Errorf("exec: got stdout %q, stderr %q, exit code %d", out, errOut, code)
	}
	t.Logf("exec took %.2f s", time.Since(start).Seconds())
	long := strings.Repeat("0123456789abcdef", 8192)
	if out, errOut, code = execIn(t, p, "c", strings.NewReader(long), "cat"); out != long || code != 0 {
		t.Errorf("exec with input: got %d bytes, want %d; stderr %q, exit code %d", len(out), len(long), errOut, code)
	}
	if _, errOut, code = execIn(t, p, "c", nil, "/none"); code != 126 || !strings.Contains(errOut, "/none") {
		t.Errorf("exec of a missing program: got stderr %q, exit code %d, want 126", errOut, code)
	}
	checkVMShell(t, p)
	if out, _, _ = execIn(t, p, "c", nil, "cat", "/seed/user-data"); out != userData {
		t.Errorf("got user-data %q, want %q", out, userData)
	}
	out, _, _ = execIn(t, p, "c", nil, "cat", "/seed/meta-data")
	for _, want := range []string{string(p.UID), `"local-hostname":"vm"`, "ssh-ed25519 AAAA me"} {
		if !strings.Contains(out, want) {
			t.Errorf("got meta-data %q, want it to contain %q", out, want)
		}
	}
	out, _, _ = execIn(t, p, "c", nil, "cat", "/sys/block/vda/size")
	if want := fmt.Sprint(3 << 30 / 512); strings.TrimSpace(out) != want {
		t.Errorf("the root disk has %s sectors, want %s", out, want)
	}
	job, _, err := nomad.Jobs().Info(jobID(cluster, p), nil)
	if err != nil || strings.Contains(toJSON(t, job), "s3cret") {
		t.Errorf("want a job without the value of the Secret (error: %v)", err)
	}

	answered := make(chan struct{})
	output := outputWatcher{want: "answer is 42", then: func() { close(answered) }}
	in, typed := io.Pipe()
	done := make(chan error, 1)
	go func() {
		done <- attachTo(t, p, true, corev1.PodAttachOptions{Container: "c", Stdin: true, Stdout: true, TTY: true},
			remotecommand.StreamOptions{Stdin: in, Stdout: &output, Tty: true})
	}()
	eventually(t, 30*time.Second, "the shell on the console responds", func() error {
		if _, err := typed.Write([]byte("echo answer is $((6*7))\r")); err != nil {
			return err
		}
		select {
		case <-answered:
			return nil
		case <-time.After(time.Second): // input from before the console was attached is lost, so send it again
			return fmt.Errorf("no response")
		}
	})
	typed.Close()
	<-done
	eventually(t, 30*time.Second, "the log has the response", func() error {
		if out := logs(t, kube, p, &corev1.PodLogOptions{}); !strings.Contains(out, "answer is 42") {
			return fmt.Errorf("console: %q", out[max(0, len(out)-300):])
		}
		return nil
	})

	boots := strings.Count(logs(t, kube, p, &corev1.PodLogOptions{}), "demo-vm is up")
	_, _, _ = execIn(t, p, "c", nil, "sh", "-c", "(sleep 1; reboot) >/dev/null 2>&1 &")
	eventually(t, 90*time.Second, "the guest has rebooted", func() error {
		if n := strings.Count(logs(t, kube, p, &corev1.PodLogOptions{}), "demo-vm is up"); n != boots+1 {
			return fmt.Errorf("got %d boots, want %d", n, boots+1)
		}
		return nil
	})
	if st := status(await(t, kube, p, time.Minute, "ready again", ready), "c"); st.RestartCount != 0 {
		t.Errorf("got %d restarts after a reboot in the guest, want 0", st.RestartCount)
	}
	if out := shutDownVM(t, p); !strings.Contains(out, "the hook ran") {
		t.Errorf("the preStop hook has not run: console %q", out)
	}
}

// shutDownVM deletes a pod, whose guest must power off within the grace period. It returns the end of the console.
func shutDownVM(t *testing.T, p *corev1.Pod) string {
	t.Helper()
	console := follow(t, kube, p, &corev1.PodLogOptions{TailLines: new(int64(5))}) // the log goes with the pod
	remove(t, kube, p, new(int64(300)))
	out := console.awaitEnd(t, time.Minute)
	if !strings.Contains(out, "demo-vm powers off") {
		t.Errorf("the guest has not shut down: console %q", out)
	}
	awaitGone(t, kube, p, 30*time.Second)
	return out
}

// The container of a VM fails when the guest crashes, and succeeds when it powers off.
//
//test:lane e2e-long
func TestVirtualMachineExitCode(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	for _, tc := range []struct {
		name, script string
		phase        corev1.PodPhase
		code         int32
	}{
		{"off", "(sleep 1; poweroff) >/dev/null 2>&1 &", corev1.PodSucceeded, 0},
		{"crash", "(sleep 1; echo c >/proc/sysrq-trigger) >/dev/null 2>&1 &", corev1.PodFailed, 1},
	} {
		p := create(t, kube, ns, vmPod(tc.name, restart(corev1.RestartPolicyNever)))
		p = await(t, kube, p, 120*time.Second, "ready", ready)
		_, _, _ = execIn(t, p, "c", nil, "sh", "-c", tc.script)
		p = await(t, kube, p, 60*time.Second, string(tc.phase), phase(tc.phase))
		if st := status(p, "c"); st.State.Terminated == nil || st.State.Terminated.ExitCode != tc.code {
			t.Errorf("%s: got %+v, want exit code %d", tc.name, st.State, tc.code)
		}
	}
}

// If a VM cannot start, the message of the pod or an event names the error. When the pod is deleted, no job is left.
//
//test:lane e2e-heavy
func TestVirtualMachineErrors(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	for _, tc := range []struct {
		name string
		opt  option
		want []string
	}{
		{"outside", func(p *corev1.Pod) { p.Spec.Containers[0].Image = "/etc/passwd" },
			[]string{"spec.containers[c].image", "hostAccess.imagePaths"}},
		{"little", func(p *corev1.Pod) {
			p.Spec.Containers[0].Resources.Requests[corev1.ResourceMemory] = resource.MustParse("192") // a typo for 192Mi
		}, []string{"spec.containers[c].resources.requests.memory", "request at least 17Mi"}},
		{"hotplug", func(p *corev1.Pod) { p.Annotations["nomad-kubelet.io/vm-hotplug"] = "true"; restored(p) },
			[]string{"metadata.annotations[nomad-kubelet.io/vm-hotplug]", "docs/vms"}},
	} {
		p := create(t, kube, ns, vmPod(tc.name, tc.opt))
		p = await(t, kube, p, 20*time.Second, "failed", phase(corev1.PodFailed))
		event := awaitEvent(t, kube, p, p.Status.Reason)
		for _, want := range tc.want {
			if !strings.Contains(p.Status.Message, want) || !strings.Contains(event, want) {
				t.Errorf("%s: got message %q and event %q, want both to contain %q", tc.name, p.Status.Message, event, want)
			}
		}
		if _, _, err := nomad.Jobs().Info(jobID(cluster, p), nil); err == nil {
			t.Errorf("%s: the rejected pod has a job", tc.name)
		}
	}
	// If no client has enough disk space, the scheduler reports that. If the pod already has a node, nomad-kubelet
	// does.
	for name, node := range map[string]string{"too-large": "", "too-large-bound": config.DefaultVirtualNode} {
		p := create(t, kube, ns, vmPod(name, func(p *corev1.Pod) {
			p.Spec.NodeName = node
			p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{
				corev1.ResourceEphemeralStorage: resource.MustParse("900Ti"),
			}
		}))
		if node == "" {
			const want = "Insufficient ephemeral-storage"
			if message := awaitEvent(t, kube, p, "FailedScheduling"); !strings.Contains(message, want) {
				t.Errorf("%s: got event %q, want it to contain %q", name, message, want)
			}
		} else {
			p = await(t, kube, p, 20*time.Second, "waiting for disk space", func(p *corev1.Pod) bool {
				return strings.Contains(conditionOf(p, translate.ConditionPlaced).Message, "disk")
			})
			t.Logf("%s: %s", name, conditionOf(p, translate.ConditionPlaced).Message)
		}
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, 30*time.Second)
	}
	noDisk := filepath.Join(devcluster.VMImageDir, ns+".img")
	if err := os.WriteFile(noDisk, bytes.Repeat([]byte("no disk"), 100), 0o644); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(noDisk)
	for _, tc := range []struct {
		name string
		opt  option
		want string
	}{
		{"no-disk", func(p *corev1.Pod) { p.Spec.Containers[0].Image = noDisk }, "is not a disk image"},
		{"no-file", func(p *corev1.Pod) { p.Spec.Containers[0].Image = devcluster.VMImageDir + "/none.img" }, "none.img"},
		{"too-small", func(p *corev1.Pod) {
			p.Spec.Containers[0].Image = devcluster.VMImagePath
			p.Spec.Containers[0].Resources.Limits = corev1.ResourceList{
				corev1.ResourceEphemeralStorage: resource.MustParse("8Mi"),
			}
		}, "more than the disk's 8 MiB"},
		{"bad-seed", func(p *corev1.Pod) {
			p.Annotations[translate.AnnotationVMUserData] = "#cloud-config\na: [\n"
		}, "user-data"},
	} {
		p := create(t, kube, ns, vmPod(tc.name, tc.opt))
		eventually(t, 60*time.Second, tc.name+": an event names the error", func() error {
			if message := awaitEvent(t, kube, p, "FailedMount"); !strings.Contains(message, tc.want) {
				return fmt.Errorf("got event %q, want it to contain %q", message, tc.want)
			}
			return nil
		})
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, 30*time.Second)
		awaitNoJob(t, nomad, jobID(cluster, p), 20*time.Second)
	}
}

// If qemu exits with an error, the termination message of the container is that of qemu.
//
//test:lane e2e-heavy
func TestVirtualMachineQemuError(t *testing.T) {
	t.Parallel()
	createRuntimeClass(t, kube, badAcceleratorClass)
	p := vmPod("vm", restart(corev1.RestartPolicyNever))
	p.Spec.RuntimeClassName = new(badAcceleratorClass)
	p = create(t, kube, namespace(t, kube), p)
	p = await(t, kube, p, 60*time.Second, "failed", phase(corev1.PodFailed))
	const want = "invalid accelerator quantum"
	if st := status(p, "c").State.Terminated; st == nil || st.ExitCode != 1 || !strings.Contains(st.Message, want) {
		t.Errorf("got %+v, want exit code 1 and a message that contains %q", st, want)
	}
}

var seedVolume = corev1.Volume{
	Name: "seed", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "seed"}},
}
