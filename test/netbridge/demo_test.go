package netbridge

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
	harness "github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// TestDemo tests the cluster of make demo NET=1. It has a node with a kubelet and containerd, kube-proxy on both nodes,
// and CoreDNS. The example's pods must reach each other by the names of their Services. At the end, nothing must be
// left in the machine's network.
//
//test:lane test-netbridge-short test-speed
func TestDemo(t *testing.T) {
	requireTools(t)
	netlab.RequireRoot(t, "nomad", "dockerd", "containerd", "kube-apiserver", "kubelet", "nomad-kubelet", "kubectl",
		"kube-proxy", "coredns", "consul", "netbridge", "unshare", "runsc")
	if os.Getenv(machineEnv) == "" {
		// The namespace has no connection to Debian's package mirrors.
		err := devcluster.Prerequisites(t.Context(), devcluster.Options{Dir: t.TempDir(), VMPods: true}, true, t.Output())
		if err == nil {
			_, err = devcluster.FetchVMPodKernel(t.Context(), harness.Cache)
		}
		if err != nil {
			t.Fatal(err)
		}
		runInNamespace(t)
		return
	}
	here := netlab.Current(t, "machine")
	here.Run("ip link set lo up")
	others := strings.Fields(here.Run("ip netns list")) // the whole machine shares these names
	programs := t.TempDir()                             // for [testUserNamespaces]
	t.Setenv("PATH", programs+":"+os.Getenv("PATH"))
	addFirewall(here)
	c, kube := startDemo(t)
	kubectl(t, c, "apply", "-f", "../../examples/pod-network")
	inCluster, onNomad := waitReadyPod(t, kube, "in-cluster"), waitReadyPod(t, kube, "on-nomad")
	if inCluster.Spec.NodeName != devcluster.OnPremNode || onNomad.Spec.NodeName != devcluster.VirtualNode {
		t.Errorf("the pods are on the nodes %s and %s, want %s and %s",
			inCluster.Spec.NodeName, onNomad.Spec.NodeName, devcluster.OnPremNode, devcluster.VirtualNode)
	}
	calls := func(from, to *corev1.Pod, service string) {
		t.Helper()
		want := fmt.Sprintf("this is %s at %s, called by %s", to.Name, to.Status.PodIP, from.Status.PodIP)
		// If the Service has two pods, either may answer, so try again.
		var out string
		defer func() {
			if t.Failed() {
				t.Logf("last response: got %q, want %q", out, want)
			}
		}()
		eventually(t, "connection from "+from.Name+" to the Service "+service, 30*time.Second, func() bool {
			out = tryKubectl(c, "exec", from.Name, "--", "sh", "/scripts/call", service)
			return out == want
		})
	}
	calls(inCluster, onNomad, "on-nomad")
	calls(onNomad, inCluster, "in-cluster")
	// busybox's nslookup does not use the search domains.
	if out := tryKubectl(c, "exec", onNomad.Name, "--", "nslookup",
		"kubernetes.default.svc.cluster.local"); !strings.Contains(out, "Address: 10.96.0.1") {
		t.Errorf("nslookup in a pod on Nomad: got %s, want 10.96.0.1", out)
	}
	eventually(t, "connection from a pod to itself through its Service", 30*time.Second, func() bool {
		out := tryKubectl(c, "exec", onNomad.Name, "--", "sh", "/scripts/call", "on-nomad")
		return strings.HasPrefix(out, "this is "+onNomad.Name)
	})
	var imports sync.WaitGroup // this test mostly waits
	imports.Go(func() {
		t.Run("page about Nomad's services", func(t *testing.T) { followImportPage(t, c) })
		t.Run("Nomad's services", func(t *testing.T) { newImports(t, c, kube, config.Nomad{}).run() })
	})
	t.Run("outside traffic", func(t *testing.T) { testOutsideTraffic(t, c, here, inCluster, onNomad) })
	t.Run("NetworkPolicies", func(t *testing.T) { testPolicies(t, c, here) })
	t.Run("namespaces", func(t *testing.T) { testNamespaces(t, c) })
	t.Run("user namespaces", func(t *testing.T) { testUserNamespaces(t, c, programs) })
	t.Run("VM pod", func(t *testing.T) { testVMPod(t, c) })
	t.Run("sandbox", func(t *testing.T) { testSandbox(t, c) })
	t.Run("sandbox and its client", func(t *testing.T) { testEgressOfSandbox(t, c) })
	imports.Wait()
	measureEndpoint(t, c, kube)
	kill := func(names ...string) {
		t.Helper()
		for _, name := range names {
			if err := c.Kill(t.Context(), name); err != nil {
				t.Fatal(err)
			}
		}
	}
	// Pods work without the agents, because they use their second name server.
	kill(devcluster.Netbridge, devcluster.OnPremNetbridge)
	calls(onNomad, inCluster, "in-cluster")
	recovers := testUnreadyPool(t, c)
	// They also work without Consul and nomad-kubelet.
	kill(devcluster.NomadKubelet, devcluster.Consul)
	calls(inCluster, onNomad, "on-nomad")
	for _, name := range []string{devcluster.Consul, devcluster.Netbridge, devcluster.OnPremNetbridge,
		devcluster.NomadKubelet} {
		if err := c.Start(t.Context(), name); err != nil {
			t.Fatal(err)
		}
	}
	calls(onNomad, inCluster, "in-cluster")
	recovers()
	t.Run("restart of Docker", func(t *testing.T) { testDockerRestart(t, c) })
	allocation := policyScene{T: t, c: c}.allocation("users")
	if err := c.Down(context.Background()); err != nil {
		t.Fatal(err)
	}
	if left, _ := filepath.Glob(string(podns.Of(allocation))); len(left) > 0 {
		t.Errorf("the namespaces of a pod were not removed: %s", left)
	}
	for what, line := range map[string]string{
		"devices": "ip -br link show", "routes": "ip route show", "tables": "nft list tables",
		"namespaces": "ip netns list", "forwarding": "iptables -S FORWARD",
	} {
		out := here.Run(line)
		for _, name := range others {
			if strings.HasPrefix(name, "nknode") {
				out = strings.ReplaceAll(out, name, "")
			}
		}
		for _, left := range []string{"nb0", "nbr0", "nkwire", "nknode", "nkdev", "nkfence", "netbridge", "kube-proxy",
			"10.77.", "10.244."} {
			if strings.Contains(out, left) {
				t.Errorf("%s were not removed completely:\n%s", what, out)
			}
		}
	}
}

// startDemo starts the cluster of make demo NET=1. Its Nomad requires tokens.
func startDemo(t *testing.T) (*devcluster.Cluster, *kubernetes.Clientset) {
	t.Helper()
	return startCluster(t, harness.Reserve(t), devcluster.Options{
		PodNetwork: true, Sandbox: true, VMPods: true, Imports: true, Configure: exemptSecondNode,
	})
}

// tryKubectl returns the output of kubectl and ignores errors.
func tryKubectl(c *devcluster.Cluster, args ...string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	out, _ := harness.Kubectl(ctx, c, "", args...)
	return strings.TrimSpace(out)
}

// waitReadyPod waits until a Deployment has exactly one pod, and the pod is ready.
func waitReadyPod(t *testing.T, kube *kubernetes.Clientset, app string) (pod *corev1.Pod) {
	t.Helper()
	eventually(t, "ready pod of "+app, 90*time.Second, func() bool {
		list, err := kube.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: "app=" + app})
		if err != nil || len(list.Items) != 1 {
			return false
		}
		pod = &list.Items[0]
		for _, cond := range pod.Status.Conditions {
			if cond.Type == corev1.PodReady && cond.Status == corev1.ConditionTrue {
				return true
			}
		}
		return false
	})
	return pod
}

// measureEndpoint measures the time from the start of a pod's container until the pod is a ready endpoint of its
// Service.
func measureEndpoint(t *testing.T, c *devcluster.Cluster, kube *kubernetes.Clientset) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	slices, err := kube.DiscoveryV1().EndpointSlices("default").Watch(ctx,
		metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=on-nomad"})
	if err != nil {
		t.Fatal(err)
	}
	defer slices.Stop()
	began := time.Now()
	kubectl(t, c, "scale", "deployment/on-nomad", "--replicas=2")
	for e := range slices.ResultChan() {
		slice, ok := e.Object.(*discoveryv1.EndpointSlice)
		if !ok {
			continue
		}
		n := 0
		for _, ep := range slice.Endpoints {
			if ep.Conditions.Ready != nil && *ep.Conditions.Ready {
				if _, err := netip.ParseAddr(ep.Addresses[0]); err == nil {
					n++
				}
			}
		}
		if n == 2 {
			break
		}
	}
	if ctx.Err() != nil {
		t.Fatal("no second endpoint within a minute")
	}
	seen := time.Now()
	pods, err := kube.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: "app=on-nomad"})
	if err != nil {
		t.Fatal(err)
	}
	var running time.Time
	for _, p := range pods.Items {
		if p.Status.ContainerStatuses[0].State.Running != nil {
			if at := p.Status.ContainerStatuses[0].State.Running.StartedAt.Time; at.After(running) {
				running = at
			}
		}
	}
	t.Logf("a new pod was a ready endpoint %s after the Deployment was scaled", seen.Sub(began))
	speed.AtMost(t, "from the second of the container's start to a ready endpoint", seen.Sub(running), 10*time.Second)
}
