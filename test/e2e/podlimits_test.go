package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/cpuset"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/cgroupof"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// podCgroups returns the directories of a pod's own cgroup.
func podCgroups(p *corev1.Pod) (dirs []string) {
	for _, parents := range []string{"*", "*/*", "*/*/*"} {
		found, _ := filepath.Glob("/sys/fs/cgroup/" + parents + "/*pod_" + translate.AllocID(&p.Status)[:8] + "*")
		dirs = append(dirs, found...)
	}
	return dirs
}

// awaitPodLimits waits for the millicores and MiB of a pod's own cgroup.
func awaitPodLimits(t *testing.T, p *corev1.Pod, milliCPU, memoryMB int64) {
	t.Helper()
	pod := cgroupof.Cgroup{}
	for _, dir := range podCgroups(p) {
		for _, controller := range []string{"cpu", "memory"} {
			if cgroupof.V2() || strings.HasPrefix(dir, "/sys/fs/cgroup/"+controller+"/") {
				pod[controller] = dir
			}
		}
	}
	eventually(t, 30*time.Second, "the pod's cgroup has its limits", func() error {
		if cpu, memory := pod.CPUAndMemory(t); cpu != milliCPU || memory != memoryMB {
			return fmt.Errorf("got %dm and %d MiB, want %dm and %d MiB", cpu, memory, milliCPU, memoryMB)
		}
		return nil
	})
}

func awaitNoPodCgroup(t *testing.T, p *corev1.Pod) {
	t.Helper()
	eventually(t, time.Minute, "the cgroup is gone", func() error {
		if left := podCgroups(p); len(left) > 0 {
			return errors.New(strings.Join(left, " "))
		}
		return nil
	})
}

// Each init container stays below its limit, and leaves 20 MiB in another place. The third one is too much for the pod.
func TestMemoryOutlastsContainers(t *testing.T) {
	t.Parallel()
	p := pod("p", "true")
	p.Spec.Containers[0].Resources = memoryLimit("56Mi")
	for i, dir := range []string{"/dev/shm", "/a", "/b"} {
		c := container(fmt.Sprint("init", i), "exec dd if=/dev/zero bs=1M count=20 of="+dir+"/file")
		if c.Resources = memoryLimit("56Mi"); i > 0 {
			v := emptyDir(dir[1:])
			v.EmptyDir.Medium, v.EmptyDir.SizeLimit = corev1.StorageMediumMemory, new(resource.MustParse("1Gi"))
			p.Spec.Volumes, c.VolumeMounts = append(p.Spec.Volumes, v), []corev1.VolumeMount{{Name: v.Name, MountPath: dir}}
		}
		p.Spec.InitContainers = append(p.Spec.InitContainers, c)
	}
	p = await(t, kube, create(t, kube, namespace(t, kube), p), 2*time.Minute, "ended", func(p *corev1.Pod) bool {
		return phase(corev1.PodFailed)(p) || phase(corev1.PodSucceeded)(p)
	})
	if end := status(p, "init2").State.Terminated; end == nil || end.Reason != "OOMKilled" || end.ExitCode != 137 {
		t.Errorf("want an OOM kill of init2: %s", describe(p))
	}
	remove(t, kube, p, nil)
	awaitNoPodCgroup(t, p)
}

// The pod's limits are the sums of its containers. They also hold for a restarted container, and for one to debug.
func TestPodHasSumOfLimits(t *testing.T) {
	t.Parallel()
	ns, limits := namespace(t, kube), resources(amounts("20m", "32Mi"), amounts("500m", "40Mi"))
	p := pod("sum", obedient, restart(corev1.RestartPolicyAlways), limits)
	p.Spec.InitContainers = []corev1.Container{sidecarContainer("side", obedient)}
	open := p.DeepCopy()
	open.Name, p.Spec.InitContainers[0].Resources = "open", p.Spec.Containers[0].Resources
	p, open = create(t, kube, ns, p), create(t, kube, ns, open)
	if dirs := podCgroups(await(t, kube, open, time.Minute, "ready", ready)); len(dirs) > 0 {
		t.Errorf("a pod with an unlimited sidecar has the cgroups %v", dirs)
	}
	p = await(t, kube, p, time.Minute, "ready", ready)
	awaitPodLimits(t, p, 1000, 80)

	execIn(t, p, "c", nil, "sh", "-c", "dd if=/dev/zero of=/dev/shm/ballast bs=1M count=30; kill 1")
	p = await(t, kube, p, time.Minute, "restarted", func(p *corev1.Pod) bool { return status(p, "c").RestartCount == 1 && ready(p) })
	debug(t, kube, p, "greedy", "", "exec dd if=/dev/zero of=/dev/null bs=60M count=1", nil)
	p = await(t, kube, p, time.Minute, "debugged", func(p *corev1.Pod) bool { return ephemeralState(p, "greedy").Terminated != nil })
	if end := ephemeralState(p, "greedy").Terminated; end.Reason != "OOMKilled" {
		t.Errorf("30 and 60 MiB fit into the pod: %s", describe(p))
	}

	// The new run of the container has none of the ballast, but the pod has.
	execIn(t, p, "side", nil, "dd", "if=/dev/zero", "of=/dev/shm/more", "bs=1M", "count=30")
	p = resize(t, kube, p, amounts("20m", "16Mi"), amounts("200m", "16Mi"), corev1.PodReasonError)
	awaitPodLimits(t, p, 1000, 80)
	execIn(t, p, "c", nil, "rm", "/dev/shm/ballast")
	awaitPodLimits(t, awaitResize(t, kube, p, ""), 700, 56)

	debug(t, kube, p, "idle", "", idle, nil)
	p = await(t, kube, p, time.Minute, "debugged", ephemeralRunning("idle"))
	remove(t, kube, p, nil)
	awaitNoPodCgroup(t, p)
}

// threadCores returns the cores of each thread whose cgroups or those of its process have one of the words.
func threadCores(words ...string) map[string]string {
	all := map[string]string{}
	threads, _ := filepath.Glob("/proc/[0-9]*/task/*") // the pattern is valid
	for _, thread := range threads {
		cgroups, _ := os.ReadFile(thread + "/cgroup") // both are empty if the thread has ended
		for _, word := range words {
			if strings.Contains(string(cgroups), word) {
				status, _ := os.ReadFile(thread + "/status")
				name, _, _ := strings.Cut(string(status), "\n")
				if _, rest, ok := strings.Cut(string(status), "Cpus_allowed_list:"); ok {
					all[thread+" "+name] = strings.Fields(rest)[0]
				}
			}
		}
	}
	return all
}

// No process of a pod has a core while another job reserves it, whichever of them has started first. It runs alone,
// because each other Nomad with the default cgroup_parent resets the cpuset of the shared cores.
//
//test:lane e2e-alone test-vm-pods
func TestReservedCores(t *testing.T) {
	if runtime.NumCPU() < 2 {
		t.Skip("the machine has one core")
	}
	ns, limits := namespace(t, kube), resources(amounts("20m", "64Mi"), amounts("1", "64Mi"))
	var words []string
	start := func(pods ...*corev1.Pod) {
		for i, p := range pods {
			pods[i] = create(t, kube, ns, p)
		}
		for _, p := range pods {
			p = await(t, kube, p, kernelStart, "running", running(p.Spec.Containers[0].Name))
			word := "vm_" + translate.AllocID(&p.Status)
			if p.Spec.RuntimeClassName == nil {
				word = dockerIDOf(t, p)
			} else if p.Name != "vm" {
				words = append(words, dockerIDOf(t, p)) // the stand-ins
			}
			if p.Name != "vm" {
				startKubectl(t, nil, "-n", ns, "exec", p.Name, "--", "sh", "-c", "echo begun; sleep 600").awaitOutput(t, "begun", time.Minute)
			}
			if words = append(words, word); len(threadCores(word)) == 0 {
				t.Fatalf("pod %s has no process", p.Name)
			}
		}
	}
	awaitCores := func(want cpuset.CPUSet) {
		t.Helper()
		eventually(t, 30*time.Second, "the pods have the cores "+want.String(), func() (err error) {
			for thread, got := range threadCores(words...) {
				if got != want.String() {
					err = errors.Join(err, fmt.Errorf("%s has %s", thread, got))
				}
			}
			return err
		})
	}
	start(pod("plain", idle), pod("limited", idle, limits), pod("kernel", idle, ownKernel),
		vmPod("vm", cpuLimit("50m"), func(p *corev1.Pod) { p.Spec.Containers[0].ReadinessProbe = nil }))

	task := api.NewTask("t", "raw_exec").SetConfig("command", "sleep").SetConfig("args", []string{"600"}).
		Require(&api.Resources{Cores: new(1), MemoryMB: new(32)})
	job := api.NewBatchJob("core", "core", "", 50).AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(task))
	_, _, err := nomad.Jobs().Register(job, nil)
	must(t, err)
	stop := func() { _, _, _ = nomad.Jobs().Deregister("core", true, nil) } // it fails the second time
	defer stop()
	var own struct {
		AllocatedResources struct {
			Tasks map[string]struct{ CPU struct{ ReservedCores []int } }
		}
	}
	eventually(t, time.Minute, "the job runs", func() error {
		all, _, err := nomad.Jobs().Allocations("core", false, nil)
		if len(all) != 1 || all[0].ClientStatus != api.AllocClientStatusRunning {
			return errors.Join(err, errors.New(toJSON(t, all)))
		}
		_, err = nomad.Raw().Query("/v1/allocation/"+all[0].ID, &own, nil)
		return err
	})
	all := cpuset.New()
	for core := range runtime.NumCPU() {
		all = all.Union(cpuset.New(core))
	}
	shared := all.Difference(cpuset.New(own.AllocatedResources.Tasks["t"].CPU.ReservedCores...))
	awaitCores(shared)
	later := pod("later", "nproc; "+idle, limits)
	start(later)
	if later.Namespace = ns; logs(t, kube, later, &corev1.PodLogOptions{}) != fmt.Sprintln(shared.Size()) {
		t.Error("a new container has begun with the reserved core")
	}
	awaitCores(shared)
	stop()
	awaitCores(all)
}

// The memory for qemu follows the client's accelerator. A variable of the pod with the same name is only the pod's.
//
//test:lane test-vm-pods
func TestVMPodIgnoresVariable(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	var pods []*corev1.Pod
	for _, value := range []string{"kvm", "tcg"} {
		p := pod(value, idle, ownKernel)
		p.Spec.Containers[0].Env = []corev1.EnvVar{{Name: podkernel.AcceleratorVariable, Value: value}}
		p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: amounts("20m", "64Mi"), Limits: amounts("1", "64Mi")}
		pods = append(pods, create(t, kube, ns, p))
	}
	var got []cgroupof.Limits
	for _, p := range pods {
		p = await(t, kube, p, kernelStart, "ready", ready)
		awaitShell(t, p, "c", "echo $"+podkernel.AcceleratorVariable, p.Name+"\n")
		got = append(got, cgroupof.Process(t, keeperOf(t, p).PID()).Limits(t))
	}
	if got[0] != got[1] || got[0].MilliCPU != 1000 {
		t.Errorf("got the limits %+v", got)
	}
}

// With cgroup v1, an OOM kill at the pod's limit marks all its containers, and Nomad restarts one that exits with 0.
func TestInitContainerSucceedsAfterOOMKill(t *testing.T) {
	t.Parallel()
	p := pod("p", idle, restart(corev1.RestartPolicyNever))
	p.Spec.InitContainers = []corev1.Container{
		container("init", "echo run >>/dev/shm/runs; until [ -e /dev/shm/done ]; do sleep 0.2; done"),
	}
	p.Spec.InitContainers[0].Resources, p.Spec.Containers[0].Resources = memoryLimit("48Mi"), memoryLimit("48Mi")
	p = await(t, kube, create(t, kube, namespace(t, kube), p), time.Minute, "initializing", running("init"))
	debug(t, kube, p, "d", "", "exec dd if=/dev/zero of=/dev/null bs=60M count=1", nil)
	await(t, kube, p, time.Minute, "OOMKilled", func(p *corev1.Pod) bool {
		end := ephemeralState(p, "d").Terminated
		return end != nil && end.Reason == "OOMKilled"
	})
	execIn(t, p, "init", nil, "touch", "/dev/shm/done")
	p = await(t, kube, p, time.Minute, "ready", ready)
	if runs := shellIn(t, p, "cat /dev/shm/runs"); runs != "run\n" || status(p, "init").RestartCount > 0 {
		t.Errorf("the init container has written %q: %s", runs, describe(p))
	}
}
