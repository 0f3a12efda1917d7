package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/service"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// survivor is a pod that serves the starts of its containers, from an emptyDir on disk. Its server needs a file that
// an init container writes into memory.
func survivor(m *devcluster.Machine) *corev1.Pod {
	// Each new network namespace has ::1, and no other IPv6 address.
	const network = `[ "$(ip -o -6 address | awk '{ print $2, $4 }')" = 'lo ::1/128' ] && `
	const serve = "cat /memory/page >>/disk/index.html && sync /disk/index.html && httpd -h /disk && "
	p := pod(m.Name, network+serve+obedient, onClient(m.Name), restart(corev1.RestartPolicyAlways))
	p.Spec.InitContainers = []corev1.Container{
		container("one", "sleep 0.5; echo -n 1 >>/disk/index.html"),
		container("two", "echo -n 2 >>/disk/index.html; echo -n c >/memory/page"),
	}
	p.Spec.Volumes = []corev1.Volume{emptyDir("disk"), emptyDir("memory")}
	p.Spec.Volumes[1].EmptyDir.Medium = corev1.StorageMediumMemory
	main := &p.Spec.Containers[0]
	for _, c := range []*corev1.Container{&p.Spec.InitContainers[0], &p.Spec.InitContainers[1], main} {
		c.VolumeMounts = []corev1.VolumeMount{{Name: "disk", MountPath: "/disk"}, {Name: "memory", MountPath: "/memory"}}
	}
	main.Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8000 + int32(m.Address.As4()[3])}}
	main.ReadinessProbe = &corev1.Probe{PeriodSeconds: 1, TimeoutSeconds: 5,
		ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.FromInt(80)}}}
	return p
}

func (f fleet) awaitOutcome(t *testing.T, was *corev1.Pod) *corev1.Pod {
	t.Helper()
	return await(t, f.kube, was, 90*time.Second, "failed or restarted", func(p *corev1.Pod) bool {
		return p.Status.Phase == corev1.PodFailed || ready(p) && status(p, "c").RestartCount > status(was, "c").RestartCount
	})
}

// awaitRestart waits until a [survivor] is ready after one more restart. Its network must work from that moment on.
func (f fleet) awaitRestart(t *testing.T, m *devcluster.Machine, was *corev1.Pod) *corev1.Pod {
	t.Helper()
	p, n := f.awaitOutcome(t, was), status(was, "c").RestartCount+1
	if !ready(p) {
		t.Fatalf("pod %s: %s", p.Name, describe(p))
	}
	hostPort := fmt.Sprint(m.Address, ":", p.Spec.Containers[0].Ports[0].HostPort)
	for _, address := range []string{p.Status.PodIP, hostPort} {
		if got, err := service.Get(address, "/"); got != strings.Repeat("12c", int(n)+1) {
			t.Fatalf("%s at %s reports the starts %q after %d restarts (error: %v)", p.Name, address, got, n, err)
		}
	}
	for _, s := range containerStatuses(p) {
		if s.RestartCount != n {
			t.Errorf("want %d restarts of each container: %s", n, describe(p))
		}
	}
	checkCNIResult(t, m, p)
	return p
}

// checkCNIResult checks that the cached result has Docker's path of the pod's namespace, which Nomad's CHECK requires.
func checkCNIResult(t *testing.T, m *devcluster.Machine, p *corev1.Pod) {
	t.Helper()
	allocation := translate.AllocID(&p.Status)
	path, err := docker(t, m, "inspect", "--format={{.NetworkSettings.SandboxKey}}", assume.SandboxName(allocation))
	must(t, err)
	entry, err := os.ReadFile(filepath.Join(m.DataDir(), assume.CNICache, "results", "nomad-"+allocation+"-eth0"))
	if !strings.Contains(string(entry), fmt.Sprintf(`"sandbox":%q`, strings.TrimSpace(path))) {
		t.Errorf("the CNI result of %s lacks the namespace %s: %s (error: %v)", p.Name, path, entry, err)
	}
}

// awaitNoRules deletes pods, and waits until a machine's firewall no longer names them.
func (f fleet) awaitNoRules(t *testing.T, m *devcluster.Machine, pods ...*corev1.Pod) {
	t.Helper()
	for _, p := range pods {
		remove(t, f.kube, p, nil)
	}
	eventually(t, time.Minute, "the pods' firewall rules are gone", func() error {
		rules, err := m.Command(t.Context(), "iptables-save").Output()
		for rule := range strings.Lines(string(rules)) {
			for _, p := range pods {
				if strings.Contains(rule, translate.AllocID(&p.Status)) {
					err = errors.Join(err, fmt.Errorf("%s: %s", p.Name, rule))
				}
			}
		}
		return err
	})
}

// rebootWithSlowCNI holds up Nomad's calls of host-local, so that the agent gets the files of a VM first.
func rebootWithSlowCNI(t *testing.T, m *devcluster.Machine) {
	t.Helper()
	must(t, m.Kill(t.Context()))
	lock, err := filelock.Exclusive(t.Context(), filepath.Join(m.DataDir(), assume.CNILeases, "nomad/lock"))
	must(t, err)
	defer lock.Close()
	must(t, m.Start(t.Context()))
	time.Sleep(10 * time.Second)
}

// checkRebootedVM checks that a VM is back with its address, and that its deletion frees the address.
func (f fleet) checkRebootedVM(t *testing.T, m *devcluster.Machine, was *corev1.Pod) {
	t.Helper()
	p, allocation := f.awaitOutcome(t, was), translate.AllocID(&was.Status)
	out, err := m.Command(t.Context(), "ip", "-netns", allocation, "-4", "-brief", "address").CombinedOutput()
	if !ready(p) || p.Status.PodIP != was.Status.PodIP || !strings.Contains(string(out), p.Status.PodIP+"/") {
		t.Fatalf("want the VM at %s: %s\n%s (error: %v)", was.Status.PodIP, toJSON(t, p.Status), out, err)
	}
	if *longTests { // the guest takes long to boot
		eventually(t, 2*time.Minute, "the guest answers", func() error {
			_, err := service.Get(p.Status.PodIP+":8080", "/")
			return err
		})
	}
	f.awaitNoRules(t, m, p)
	eventually(t, time.Minute, "the VM has no lease", func() error {
		leases, err := filepath.Glob(filepath.Join(m.DataDir(), "var/lib/cni/networks/nomad/*"))
		for _, file := range leases {
			if owner, _ := os.ReadFile(file); strings.Contains(string(owner), allocation) {
				return errors.New(file)
			}
		}
		return err
	})
}

// testPowerCut turns off a machine. Meanwhile, one pod loses its address, and another one what a repair needs.
func (f fleet) testPowerCut(t *testing.T, ns string) {
	m, other := f.Machines()[0], f.Machines()[1]
	dir, mountDiary := diary(t)
	finished := create(t, f.kube, ns,
		pod("finished", "echo finished >>/diary/log", onClient(m.Name), mountDiary, restart(corev1.RestartPolicyOnFailure)))
	moved := f.run(t, ns, survivor(m))
	checkCNIResult(t, m, moved)
	await(t, f.kube, finished, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	never := f.run(t, ns, pod("never", "echo never >>/diary/log;"+rotatesLog+"sleep 1d", onClient(m.Name), mountDiary))
	broken := f.run(t, ns, pod("broken", obedient, onClient(m.Name), restart(corev1.RestartPolicyAlways)))
	work := f.run(t, ns,
		pod("work", lastWords+untilLetGo+"true", onClient(m.Name), mountDiary, restart(corev1.RestartPolicyOnFailure)))
	var vm, once *corev1.Pod
	if *longTests {
		vm = f.run(t, ns, vmPod("vm", onClient(other.Name), restart(corev1.RestartPolicyAlways)))
		once = f.run(t, ns, vmPod("once", onClient(other.Name)))
	}
	f.awaitRunningInNomad(t, ns)

	f.syncLastWords(t, m, never)
	f.syncLastWords(t, m, work)
	cutPower(t, m)
	letGo(t, dir)
	cni := filepath.Join(m.DataDir(), "var/lib/cni")
	must(t, os.WriteFile(filepath.Join(cni, "networks/nomad", moved.Status.PodIP), []byte("other\r\neth0"), 0o600))
	must(t, os.Remove(filepath.Join(cni, "results", "nomad-"+translate.AllocID(&broken.Status)+"-eth0")))
	await(t, f.kube, moved, time.Minute, "missed", func(p *corev1.Pod) bool { return !ready(p) }) // as in a real reboot
	must(t, m.Start(t.Context()))

	back := f.awaitRestart(t, m, moved)
	if back.Status.PodIP == moved.Status.PodIP {
		t.Errorf("the pod has kept %s, which is taken", back.Status.PodIP)
	}
	rules, err := m.Command(t.Context(), "iptables", "-S", "NOMAD-ADMIN").Output()
	if !strings.Contains(string(rules), "ACCEPT") {
		t.Errorf("Nomad's bridge has the rules %s (error: %v)", rules, err)
	}
	await(t, f.kube, work, time.Minute, "succeeded", phase(corev1.PodSucceeded))
	await(t, f.kube, never, time.Minute, "failed", phase(corev1.PodFailed))
	if p := await(t, f.kube, broken, time.Minute, "failed", phase(corev1.PodFailed)); p.Status.Reason != "NetworkLost" {
		t.Errorf("want the reason NetworkLost: %s", describe(p))
	}
	f.checkLogsOfPowerCut(t, finished, never, work)
	if got := readDiary(t, dir); got != "finished never" {
		t.Errorf("got the starts %q, want one of each pod", got)
	}
	if vm != nil {
		rebootWithSlowCNI(t, other)
		f.checkRebootedVM(t, other, vm)
		if p := f.awaitOutcome(t, once); p.Status.Phase != corev1.PodFailed || status(p, "c").RestartCount != 0 {
			t.Errorf("a VM with restartPolicy Never has booted again: %s", describe(p))
		}
		if got := logs(t, f.kube, once, &corev1.PodLogOptions{}); !strings.HasSuffix(got, powerCutLine) {
			t.Errorf("the VM's log ends with %q", got[max(0, len(got)-200):])
		}
	}

	if p := f.changeNetwork(t, m, back, "ip address add 192.0.2.9/32 dev lo"); p.Status.PodIP != back.Status.PodIP {
		t.Errorf("the pod has chosen the address %s for its status", p.Status.PodIP)
	}
	fresh := f.run(t, ns, pod("fresh", obedient, onClient(m.Name), restart(corev1.RestartPolicyAlways)))
	if p := f.changeNetwork(t, m, fresh, "ip link delete eth0"); p.Status.Reason != "NetworkLost" {
		t.Errorf("the agent has connected a namespace that the pod has prepared: %s", describe(p))
	}
}

// changeNetwork does what a container with NET_ADMIN can do, and then lets it crash.
func (f fleet) changeNetwork(t *testing.T, m *devcluster.Machine, p *corev1.Pod, command string) *corev1.Pod {
	t.Helper()
	name := "c-" + translate.AllocID(&p.Status)
	pid, err := docker(t, m, "inspect", "--format={{.State.Pid}}", name)
	must(t, err)
	must(t, m.Command(t.Context(), "nsenter", "--net", "--target", strings.TrimSpace(pid), "sh", "-c", command).Run())
	_, _ = docker(t, m, "kill", name) // can fail if Nomad removes the container first; the wait shows the effect
	return f.awaitOutcome(t, p)
}

// testLateDocker creates a pod while Nomad knows that its only client has no Docker. Nomad looks twice a minute.
func (f fleet) testLateDocker(t *testing.T, ns string) {
	if !*longTests {
		t.Skip("run make test-chaos")
	}
	m := f.Machines()[1]
	old := f.run(t, ns, survivor(m))
	must(t, f.Stop(t.Context(), m.Docker()))
	eventually(t, time.Minute, "Nomad misses Docker", func() error {
		node, _, err := f.nomad.Nodes().Info(f.clientID(t, m.Name), nil)
		if err == nil && node.Drivers["docker"].Healthy {
			err = errors.New("the driver is healthy")
		}
		return err
	})
	// A constraint on the client's name would make Nomad try again by itself. No other client is in this datacenter.
	p := pod("late", obedient)
	p.Annotations = map[string]string{
		translate.AnnotationConstraints: `[{attribute: "${node.datacenter}", value: ` + m.Datacenter + "}]",
	}
	p = await(t, f.kube, create(t, f.kube, ns, p), time.Minute, "unplaced", unplaced)
	f.start(t, m.Docker())
	await(t, f.kube, p, time.Minute, "ready", ready)
	f.awaitRestart(t, m, old)
}
