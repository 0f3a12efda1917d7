//test:lane test-docker
package e2e

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func resources(requests, limits corev1.ResourceList) option {
	return func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources = corev1.ResourceRequirements{Requests: requests, Limits: limits}
	}
}

func amounts(cpu, memory string) corev1.ResourceList {
	return corev1.ResourceList{"cpu": resource.MustParse(cpu), "memory": resource.MustParse(memory)}
}

// Each run has its own container ID, and even a short one has an image ID. 191 is also the exit code of the sleeper.
func TestRunsOfAContainer(t *testing.T) {
	t.Parallel()
	_, mount := diary(t)
	p := create(t, kube, namespace(t, kube), pod("p", "[ -e /diary/ran ] || { touch /diary/ran; exit 191; }", mount,
		restart(corev1.RestartPolicyOnFailure)))
	st := status(await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded)), "c")
	last := st.LastTerminationState.Terminated
	if last == nil || last.ExitCode != 191 || st.ContainerID != last.ContainerID+"/1" || st.RestartCount != 1 ||
		!strings.Contains(st.ImageID, "sha256:") {
		t.Errorf("got %s", toJSON(t, st))
	}
}

// The kernel kills all these containers. Docker alone reports that for only some.
func TestOOMKilled(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	var pods []*corev1.Pod
	for i := range 5 {
		pods = append(pods, create(t, kube, ns,
			pod(fmt.Sprint("p", i), "exec dd if=/dev/zero of=/dev/null bs=64M count=1",
				resources(amounts("10m", "32Mi"), amounts("1", "32Mi")))))
	}
	for _, p := range pods {
		p = await(t, kube, p, time.Minute, "failed", phase(corev1.PodFailed))
		if end := status(p, "c").State.Terminated; end.Reason != "OOMKilled" || end.ExitCode != 137 {
			t.Errorf("got %s", describe(p))
		}
	}
}

// Each CPU limit becomes a quota, and the OOM score follows the QoS class.
func TestQuotaAndOOMScore(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	const script = `read quota _ <$(ls /sys/fs/cgroup/cpu.max /sys/fs/cgroup/cpu/cpu.cfs_quota_us 2>/dev/null)
		read score </proc/self/oom_score_adj; echo ${quota/max/-1} $score`
	for want, p := range map[string]*corev1.Pod{
		"-1 1000":    create(t, kube, ns, pod("best-effort", script)),
		"150000 999": create(t, kube, ns, pod("above", script, resources(amounts("10m", "1Mi"), amounts("1500m", "64Mi")))),
		"1000 999":   create(t, kube, ns, pod("tiny", script, resources(amounts("5m", "1Mi"), amounts("5m", "64Mi")))),
	} {
		await(t, kube, p, time.Minute, "succeeded", phase(corev1.PodSucceeded))
		if got := logs(t, kube, p, &corev1.PodLogOptions{}); got != want+"\n" {
			t.Errorf("pod %s: got %q, want %q", p.Name, got, want)
		}
	}
}

// Nomad takes the sleeper of the second sidecar for a running container. The main container must still wait.
func TestMainWaitsForAllSidecars(t *testing.T) {
	t.Parallel()
	_, mount := diary(t)
	p := create(t, kube, namespace(t, kube), pod("p", "test -e /diary/up", func(p *corev1.Pod) {
		proxy, shipper := container("proxy", "sleep 9; touch /diary/up; "+obedient), container("shipper", obedient)
		always := new(corev1.ContainerRestartPolicyAlways)
		proxy.RestartPolicy, shipper.RestartPolicy = always, always
		proxy.StartupProbe = everySecond(execProbe("test -e /diary/up"))
		proxy.StartupProbe.FailureThreshold = 60
		p.Spec.InitContainers = []corev1.Container{proxy, shipper}
	}, mount))
	await(t, kube, p, 90*time.Second, "succeeded", phase(corev1.PodSucceeded))
}

// fsGroup applies once, so an init container can close a claim to the group. The init containers together request more
// memory than the client has, but run one at a time.
func TestInitContainersPrepareThePod(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	createClaim(t, ns, newClaim("data", "1Mi"))
	nodes, _, err := nomad.Nodes().List(&api.QueryOptions{Params: map[string]string{"resources": "true"}})
	must(t, err)
	share := fmt.Sprint(nodes[0].NodeResources.Memory.MemoryMB*2/5, "Mi")
	p := create(t, kube, ns, pod("p", "stat -c '%a %g' /data", mountClaim("data"), func(p *corev1.Pod) {
		p.Spec.SecurityContext = &corev1.PodSecurityContext{FSGroup: new(int64(999))}
		for i := range 3 {
			init := container(fmt.Sprint("init-", i), []string{"chmod 00700 /data", "true", "true"}[i])
			init.VolumeMounts, init.Resources.Requests = p.Spec.Containers[0].VolumeMounts, amounts("10m", share)
			p.Spec.InitContainers = append(p.Spec.InitContainers, init)
		}
	}))
	await(t, kube, p, 90*time.Second, "succeeded", phase(corev1.PodSucceeded))
	if got := logs(t, kube, p, &corev1.PodLogOptions{Container: "c"}); got != "700 999\n" {
		t.Errorf("got mode and group %q, want 700 and 999", got)
	}
}

// After a preStop hook, the agent stops a container with the signal of its image. That signal also ends a sleeper.
//
//test:lane e2e-quiet
func TestStopSignalOfImage(t *testing.T) {
	t.Parallel()
	const script = `id=$(docker -H $0 create --stop-signal SIGWINCH $1 true); docker -H $0 commit $id winch:1
		docker -H $0 rm $id`
	if out, err := exec.Command("sh", "-ec", script, cluster.DockerHost(), image).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	ns := namespace(t, kube)
	dir, mount := diary(t)
	winch := func(p *corev1.Pod) {
		p.Spec.Containers[0].Image, p.Spec.TerminationGracePeriodSeconds = "winch:1", new(int64(120))
	}
	hooked := create(t, kube, ns, pod("hooked", "trap 'echo WINCH >/diary/log; exit' WINCH; "+obedient, winch, mount,
		func(p *corev1.Pod) {
			p.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{
				PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 1}},
			}
		}))
	crashing := create(t, kube, ns, pod("crashing", "exit 1", winch, restart(corev1.RestartPolicyAlways)))
	await(t, kube, hooked, time.Minute, "ready", ready)
	await(t, kube, crashing, 90*time.Second, "restarted", restarted(2))
	time.Sleep(2 * time.Second) // the sleeper starts, and would wait for 20 seconds
	for _, p := range []*corev1.Pod{crashing, hooked} {
		remove(t, kube, p, nil)
		awaitGone(t, kube, p, strictly(12*time.Second))
	}
	if got := readDiary(t, dir); got != "WINCH" {
		t.Errorf("the container got %q, want WINCH", got)
	}
}
