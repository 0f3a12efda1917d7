package network

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/procfs"
	"github.com/vishvananda/netns"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// BenchmarkPolicies compares a pod that NetworkPolicies select with one that none selects, on the same Nomad client.
// All policies select the pod, and only one allows the connection. This is the worst case.
func BenchmarkPolicies(b *testing.B) {
	c, kube := startPodNetwork(b)
	client, open, checked := realPod(b, c, kube, "client"), realPod(b, c, kube, "open"), realPod(b, c, kube, "checked")
	connect := func(to pod) (times []time.Duration, perSecond, cpuPercent float64) {
		began, before := time.Now(), cpuSeconds(b, c.PID(devcluster.Netbridge))
		for i := range *connections {
			time.Sleep(time.Until(began.Add(time.Duration(i) * time.Millisecond))) // 1000 per second
			took, err := (&services{client: client}).dial(to.ip, 80)
			must(b, err)
			times = append(times, took)
		}
		seconds := time.Since(began).Seconds()
		return times, float64(*connections) / seconds, 100 * (cpuSeconds(b, c.PID(devcluster.Netbridge)) - before) / seconds
	}
	created := 0
	for _, n := range []int{0, 1, 100, 1000} {
		for ; created < n; created++ {
			p := &networkingv1.NetworkPolicy{}
			must(b, yaml.Unmarshal(fmt.Appendf(nil, `{metadata: {name: p%d}, spec: {podSelector: {matchLabels: {checked: "0"}},
				ingress: [{from: [{podSelector: {matchLabels: {client: "%[1]d"}}}]}]}}`, created), p))
			_, err := kube.NetworkingV1().NetworkPolicies("default").Create(b.Context(), p, metav1.CreateOptions{})
			must(b, err)
		}
		await(b, "enforcement", time.Minute, func() bool {
			_, err := (&services{client: open}).dial(checked.ip, 80)
			return (err == nil) == (n == 0)
		})
		times, perSecond, cpu := connect(checked)
		peer, _, _ := connect(open)
		report.Add(fmt.Sprintf("connect with %d policies", n), quantiles(times), "not selected: "+quantiles(peer))
		report.Add("- CPU of the agent", fmt.Sprintf("%.0f %% of a core", cpu), fmt.Sprintf("%.0f connections/s", perSecond))
		switch n {
		case 100:
			measureOneWayFlow(b, client, checked)
		case 1000:
			ratio := float64(figures.Quantile(times, 0.5)) / float64(figures.Quantile(peer, 0.5))
			report.Goal(b, "- divided by no policy", fmt.Sprintf("%.2f", ratio), "", "at most 1.5", ratio <= 1.5)
			measureFlood(b, client, open, checked)
		}
	}

	// Compare with no enforcement at all. The agent restores its table when it continues.
	var ratios []float64
	for range *rounds {
		await(b, "table", time.Minute, func() bool { return policyrules.Read()[checked.ip] == policyrules.Checked })
		with := throughput(b, overlay{a: client, z: checked})
		must(b, cmp.Or(c.Signal(devcluster.Netbridge, syscall.SIGSTOP), policyrules.Remove()))
		ratios = append(ratios, with/throughput(b, overlay{a: client, z: checked}))
		if len(ratios) == *rounds {
			times, _, _ := connect(checked)
			report.Add("connect without enforcement", quantiles(times), "")
		}
		must(b, c.Signal(devcluster.Netbridge, syscall.SIGCONT))
	}
	slices.Sort(ratios)
	median := ratios[len(ratios)/2]
	report.Goal(b, "throughput with 1000 policies", fmt.Sprintf("%.2f of no enforcement", median),
		fmt.Sprintf("%.2f to %.2f", ratios[0], ratios[len(ratios)-1]), "at least 0.95", median >= 0.95)
}

func cpuSeconds(b *testing.B, pid int) float64 {
	process, err := procfs.NewProc(pid)
	must(b, err)
	stat, err := process.Stat()
	must(b, err)
	return stat.CPUTime()
}

func startPodNetwork(b *testing.B) (*devcluster.Cluster, *kubernetes.Clientset) {
	netlab.Current(b, "machine").Run("ip link set lo up")
	c := harness.Up(b, devcluster.Options{PodNetwork: true})
	return c.Cluster, c.Kube
}

// realPod starts a pod on Nomad with the label NAME=0, and accepts connections on its port 80.
func realPod(b *testing.B, c *devcluster.Cluster, kube *kubernetes.Clientset, name string) pod {
	pods := kube.CoreV1().Pods("default")
	p, err := pods.Create(b.Context(), &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{name: "0"}},
		Spec: corev1.PodSpec{NodeName: devcluster.VirtualNode, Containers: []corev1.Container{
			{Name: "c", Image: "busybox:1.36", Command: []string{"sleep", "1d"}},
		}},
	}, metav1.CreateOptions{})
	must(b, err)
	await(b, "address", time.Minute, func() bool {
		p, err = pods.Get(b.Context(), name, metav1.GetOptions{})
		return err == nil && p.Status.PodIP != ""
	})
	path, err := c.PodNetns(p.Status.PodIP)
	must(b, err)
	handle, err := netns.GetFromPath(path)
	must(b, err)
	defer handle.Close()
	ns := netlab.New(b, name)
	ns.Must(func() error { return netns.Set(handle) })
	var l net.Listener
	ns.Must(func() (err error) { l, err = net.Listen("tcp4", ":80"); return err })
	b.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			_ = conn.Close()
		}
	}()
	return pod{ns, netip.MustParseAddr(p.Status.PodIP)}
}
