package network

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	consulapi "github.com/hashicorp/consul/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/fabric"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/registry"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
)

const (
	idleNodes   = 50
	podsPerNode = 100
	// firstAnswer begins a connection every 50 ms until one succeeds. It prints the time of its start, and the number
	// and the time of each connection that succeeds.
	firstAnswer = `now() { read t _ </proc/uptime; echo $1 $t; }; now -1; i=0
		until [ -e /tmp/ok ]; do (nc %s 80 </dev/null && now $i && : >/tmp/ok) & i=$((i+1)); usleep 50000; done; wait`
)

// BenchmarkNewPod measures the time from the start of a container on a real kubelet to its first answer from a pod on
// Nomad. The cluster has 5,000 other addresses in podSubnets. The baseline is a pod in the range of its node.
func BenchmarkNewPod(b *testing.B) {
	c, kube := startPodNetwork(b)
	consul, err := consulapi.NewClient(&consulapi.Config{Address: c.ConsulAddress()})
	must(b, err)
	reg := registry.New(consul, "default")
	s, err := reg.Settings(b.Context())
	must(b, err)
	s.PodSubnets = []netip.Prefix{netip.MustParsePrefix("172.20.0.0/16")}
	must(b, reg.SetSettings(b.Context(), s))
	server := realPod(b, c, kube, "server")
	addIdlePods(b, kube, reg, s)
	here := &host{NS: netlab.Current(b, "machine"), bed: &testbed{b: b}, dir: b.TempDir()}
	config := filepath.Join(here.dir, "controller.yaml")
	must(b, os.WriteFile(config, fmt.Appendf(nil, "{consul: {address: %q}, nomad: {disabled: true}, "+
		"kubernetes: {kubeconfig: %q}}", c.ConsulAddress(), c.KubeconfigFile()), 0o600))
	here.run("netbridge", nil, "controller", "--config", config)
	await(b, "routes", 2*time.Minute, func() bool {
		time.Sleep(time.Second)
		st, err := agent.FetchStatus(b.Context(), filepath.Join(c.Dir(), devcluster.Netbridge+".sock"))
		return err == nil && st.PodRoutes == idleNodes*podsPerNode && len(st.Drift) == 0
	})
	var retrying, single [2][]time.Duration
	for i := range 2 {
		for round := range *rounds {
			r, s := answerTimes(b, kube, fmt.Sprintf("new-%d-%d", i, round), server.ip)
			retrying[i], single[i] = append(retrying[i], r), append(single[i], s)
		}
		// The next pods get addresses outside the range of the node.
		must(b, os.WriteFile(filepath.Join(c.Dir(), "on-prem", "cni", "10-pods.conflist"), fmt.Appendf(nil,
			`{"cniVersion": "0.4.0", "name": "subnet", "plugins": [{"type": "ptp", "ipam": {"type": "host-local",
			"dataDir": %q, "subnet": "172.20.200.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}`, here.dir), 0o644))
	}
	describe := func(times []time.Duration) string {
		return fmt.Sprintf("%s (at most %s)", figures.Median(times), slices.Max(times))
	}
	for name, times := range map[string][2][]time.Duration{"an attempt every 50 ms": retrying, "one attempt": single} {
		report.Goal(b, "first answer of a new pod, "+name, describe(times[1]), describe(times[0]), "at most 1 s more",
			figures.Median(times[1])-figures.Median(times[0]) <= time.Second)
	}
}

// addIdlePods creates Nodes with records, and pods with addresses. No machine runs them.
func addIdlePods(b *testing.B, kube *kubernetes.Clientset, reg *registry.Registry, s fabric.Settings) {
	var g errgroup.Group
	g.SetLimit(16)
	ctx, pods := b.Context(), kube.CoreV1().Pods("default")
	for n := range idleNodes {
		node, err := kube.CoreV1().Nodes().Create(ctx,
			&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("idle-", n)}}, metav1.CreateOptions{})
		must(b, err)
		_, err = reg.Claim(ctx, registry.Request{ID: fabric.ID("k8s/" + node.UID), Settings: s, MTU: 1450,
			Endpoint: netip.AddrFrom4([4]byte{192, 0, 2, byte(10 + n)})})
		must(b, err)
		for i := range podsPerNode {
			g.Go(func() error {
				p, err := pods.Create(ctx, &corev1.Pod{
					ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint(node.Name, "-", i)},
					Spec: corev1.PodSpec{NodeName: node.Name, Containers: []corev1.Container{{Name: "c", Image: "none"}},
						Tolerations: []corev1.Toleration{{Operator: corev1.TolerationOpExists}}},
				}, metav1.CreateOptions{})
				if err == nil {
					p.Status.PodIPs = []corev1.PodIP{{IP: fmt.Sprintf("172.20.%d.%d", i, n+1)}}
					_, err = pods.UpdateStatus(ctx, p, metav1.UpdateOptions{})
				}
				return err
			})
		}
	}
	must(b, g.Wait())
}

// answerTimes runs [firstAnswer]. It returns the time until any connection succeeded, and until the first one did.
func answerTimes(b *testing.B, kube *kubernetes.Clientset, name string, to netip.Addr) (earliest, first time.Duration) {
	pods := kube.CoreV1().Pods("default")
	_, err := pods.Create(b.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: devcluster.OnPremNode, RestartPolicy: corev1.RestartPolicyNever,
		Containers: []corev1.Container{
			{Name: "c", Image: "busybox:1.36", Command: []string{"sh", "-c", fmt.Sprintf(firstAnswer, to)}},
		},
	}}, metav1.CreateOptions{})
	must(b, err)
	await(b, "end of pod "+name, time.Minute, func() bool {
		time.Sleep(200 * time.Millisecond)
		p, err := pods.Get(b.Context(), name, metav1.GetOptions{})
		return err == nil && p.Status.Phase == corev1.PodSucceeded
	})
	log, err := pods.GetLogs(name, &corev1.PodLogOptions{}).DoRaw(b.Context())
	must(b, err)
	var start float64
	var times []time.Duration
	for line := range strings.Lines(string(log)) {
		var n int
		var at float64
		if _, err := fmt.Sscan(line, &n, &at); err != nil {
			b.Fatalf("pod %s: %s", name, line)
		}
		if n < 0 {
			start = at
			continue
		}
		times = append(times, time.Duration((at-start)*float64(time.Second)).Round(10*time.Millisecond))
		if n == 0 {
			first = times[len(times)-1]
		}
	}
	return slices.Min(times), first
}
