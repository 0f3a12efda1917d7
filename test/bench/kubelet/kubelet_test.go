package kubelet

import (
	"bytes"
	"crypto/rand"
	"flag"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	strict     = flag.Bool("strict", false, "fail when a goal is missed")
	rounds     = flag.Int("rounds", 9, "number of rounds")
	only       = flag.String("only", "", "a regular expression for the figures of BenchmarkKubelet")
	withPause  = flag.Bool("pause", false, "also measure pods with a pause container, and plain Nomad jobs")
	withBridge = flag.Bool("bridge", false, "also measure a virtual node with Nomad's bridge")
)

// bridged is a virtual node without the pod network.
const bridged = "nomad-bridge"

// paused is a virtual node in the pod network whose pods have a pause container.
const paused = "nomad-pause"

func addNodes(c *config.Config) {
	old := c.VirtualNodes[0]
	old.Name, old.Runtimes = paused, map[string]translate.Runtime{
		"": {Driver: translate.DriverDocker, Config: map[string]any{"cpu_hard_limit": false}}, // Nomad's default
	}
	c.VirtualNodes = append(c.VirtualNodes, old, config.VirtualNode{Name: bridged})
}

type bench struct {
	*testbed.Cluster
	report *figures.Report
}

func BenchmarkKubelet(b *testing.B) {
	c := bench{report: figures.New(*strict), Cluster: testbed.Up(b, devcluster.Options{
		PodNetwork: true, Configure: addNodes,
	})}
	pods := map[string]*corev1.Pod{}
	for _, node := range []string{devcluster.OnPremNode, devcluster.VirtualNode, paused, bridged} {
		pods[node] = testbed.Pod(node)
		c.Run(pods[node])
	}
	newImage := c.registry(0)
	if selected("counts") {
		c.countWork(newImage)
	}
	const size = 64 << 20
	data := make([]byte, size)
	rand.Read(data)
	c.compare("64 MiB into a container", 1.2, *rounds, func(node string) time.Duration {
		return c.exec(pods[node], data, nil, "cat >/dev/shm/data; exit") // containerd needs an open stdout
	})
	c.compare("64 MiB out of a container", 1.2, *rounds, func(node string) time.Duration {
		return c.exec(pods[node], nil, data, "cat /dev/shm/data")
	})
	c.compare("exec of true", 1.2, 3**rounds, func(node string) time.Duration {
		return c.exec(pods[node], nil, nil, "true")
	})
	c.compare("one pod, create to Ready", 0.45, *rounds, func(node string) time.Duration {
		return c.start(testbed.Pod(node), 1)
	})
	var jobs []time.Duration
	many := c.compare("20 pods at once", 1.1, *rounds, func(node string) time.Duration {
		if node == paused && selected("plain jobs") {
			jobs = append(jobs, c.plainJobs(20))
		}
		return c.start(testbed.Pod(node), 20)
	})
	if len(jobs) > 0 {
		c.ratio("20 pods with a pause container beside 20 plain Nomad jobs", 1.1, many[paused], jobs)
	}
	c.compare("20 pods with memory limits", 1.1, *rounds, func(node string) time.Duration {
		pod := testbed.Pod(node)
		pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}
		return c.start(pod, 20)
	})
	c.compare("20 pods whose image is missing", 1.2, *rounds, func(node string) time.Duration {
		pod := testbed.Pod(node)
		pod.Spec.Containers[0].Image = newImage()
		return c.start(pod, 20)
	})
	c.Must(c.report.Write("../../../.dev/bench-kubelet.json"))
}

func selected(figure string) bool { return regexp.MustCompile(*only).MatchString(figure) }

// compare measures the nodes in turns. It returns their times.
func (c bench) compare(
	figure string, goal float64, rounds int, measure func(node string) time.Duration,
) map[string][]time.Duration {
	if !selected(figure) {
		return nil
	}
	times := map[string][]time.Duration{}
	for range rounds {
		for _, node := range []string{devcluster.VirtualNode, paused, bridged, devcluster.OnPremNode} {
			if (node != bridged || *withBridge) && (node != paused || *withPause) {
				times[node] = append(times[node], measure(node))
			}
		}
	}
	c.ratio(figure+", pod network", goal, times[devcluster.VirtualNode], times[devcluster.OnPremNode])
	if *withBridge {
		c.ratio(figure+", bridge", goal, times[bridged], times[devcluster.OnPremNode])
	}
	if *withPause {
		c.ratio(figure+", beside a pause container", 0.8, times[devcluster.VirtualNode], times[paused])
	}
	return times
}

// ratio reports two medians with their ranges.
func (c bench) ratio(figure string, goal float64, own, baseline []time.Duration) {
	spread := func(t []time.Duration) string {
		return fmt.Sprintf("%.2f s (%.2f to %.2f)", figures.Median(t).Seconds(), slices.Min(t).Seconds(), slices.Max(t).Seconds())
	}
	ratio := float64(figures.Median(own)) / float64(figures.Median(baseline))
	c.report.Detail(figure, [][]time.Duration{own, baseline})
	c.report.Goal(c.TB, figure, fmt.Sprintf("%s, ratio %.2f", spread(own), ratio), spread(baseline), fmt.Sprint(goal), ratio <= goal)
}

// clear removes all pods.
func (c bench) clear() {
	api := c.Kube.CoreV1().Pods(testbed.Namespace)
	c.Must(api.DeleteCollection(c.TB.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))
	c.Await("the pods and their jobs are gone", func() bool {
		pods, err := api.List(c.TB.Context(), metav1.ListOptions{})
		c.Must(err)
		jobs, _, err := c.Nomad.Jobs().List(nil)
		c.Must(err)
		return len(pods.Items)+len(jobs) == 0
	})
}

// start removes all pods, and times the start of n new ones.
func (c bench) start(like *corev1.Pod, n int) time.Duration {
	c.clear()
	// A kubelet looks at its containers once a second. Without a random pause, each start would meet the same phase.
	time.Sleep(wait.Jitter(time.Second, 1))
	var pods []*corev1.Pod
	for range n {
		pods = append(pods, like.DeepCopy())
	}
	before := c.cpu()
	took := c.Run(pods...)
	if used := c.cpu(); n > 1 {
		var parts []string
		for _, name := range slices.Sorted(maps.Keys(used)) {
			parts = append(parts, fmt.Sprintf("%s %.1f", name, used[name]-before[name]))
		}
		c.report.Add(fmt.Sprintf("CPU seconds for %d pods on %s", n, like.Spec.NodeName), strings.Join(parts, ", "), "")
	}
	return took
}

// cpu returns the CPU seconds of the whole machine, and of the main processes without their children.
func (c bench) cpu() map[string]float64 {
	fs, err := procfs.NewDefaultFS()
	c.Must(err)
	machine, err := fs.Stat()
	c.Must(err)
	used := map[string]float64{"all": machine.CPUTotal.User + machine.CPUTotal.System + machine.CPUTotal.SoftIRQ}
	agent, err := c.AgentPID()
	c.Must(err)
	pids := map[string]int{"agent": agent}
	for _, name := range []string{devcluster.NomadKubelet, devcluster.Netbridge, devcluster.Nomad, devcluster.Docker} {
		pids[name] = c.PID(name)
	}
	for name, pid := range pids {
		process, err := fs.Proc(pid)
		c.Must(err)
		stat, err := process.Stat()
		c.Must(err)
		used[name] = stat.CPUTime()
	}
	return used
}

// exec times kubectl exec of a script, and checks its output.
func (c bench) exec(pod *corev1.Pod, in, want []byte, script string) time.Duration {
	cmd := exec.CommandContext(c.TB.Context(), filepath.Join(testbed.Bin, "kubectl"), "--kubeconfig", c.KubeconfigFile(),
		"exec", fmt.Sprint("--stdin=", in != nil), pod.Name, "--", "sh", "-c", script)
	out := bytes.NewBuffer(make([]byte, 0, len(want)+bytes.MinRead))
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(in), out, c.TB.Output()
	begin := time.Now()
	c.Must(cmd.Run())
	took := time.Since(begin)
	if !bytes.Equal(out.Bytes(), want) {
		c.TB.Errorf("%s on %s: got %d bytes, which differ from the expected %d", script, pod.Spec.NodeName, out.Len(), len(want))
	}
	return took
}
