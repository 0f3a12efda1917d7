package main

import (
	"context"
	"os"

	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"
	"sigs.k8s.io/kube-network-policies/pkg/networkpolicy"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

const (
	// netpolSIG is the value of -sig for the NetworkPolicy specs. They are in sig-network, but lack [Conformance].
	netpolSIG   = "netpol"
	netpolFocus = `\[sig-network\] Netpol`
	// netpolSkip skips the specs that need a kernel with SCTP.
	netpolSkip = `Feature:SCTPConnectivity`
	// serverVariable is the environment variable with the API server's URL for the control node. That node cannot use
	// the kubeconfig's 127.0.0.1, because it has its own network namespace.
	serverVariable = "CONFORMANCE_API_SERVER"
)

// startControlPolicies runs kube-network-policies, without netbridge, on the control node until stop is called.
func startControlPolicies(ctx context.Context, c *devcluster.Cluster) (stop func(), err error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	// Send new connections to kube-network-policies with an iptables rule. Its own nftables rules need the queue
	// statement, which some kernels lack.
	const script = `iptables -t mangle -A FORWARD -m conntrack --ctstate NEW -j NFQUEUE --queue-num 100; exec "$0" "$1"`
	cmd := c.OnPremCommand(ctx, "sh", "-ec", script, self, "-enforce="+c.KubeconfigFile())
	cmd.Env = append(os.Environ(), serverVariable+"="+c.OnPremAPIServer())
	return func() { _, _ = cmd.Process.Kill(), cmd.Wait() }, cmd.Start()
}

func enforcePolicies(ctx context.Context, kubeconfig string) error {
	conf, err := clientcmd.BuildConfigFromFlags(os.Getenv(serverVariable), kubeconfig)
	if err != nil {
		return err
	}
	kube := kubernetes.NewForConfigOrDie(conf)
	f := informers.NewSharedInformerFactory(kube, 0)
	engine, err := networkpolicy.NewController(kube, f.Networking().V1().NetworkPolicies(), f.Core().V1().Namespaces(),
		f.Core().V1().Pods(), nil, nil, nil, nil, networkpolicy.Config{QueueID: 100, NodeName: "(none)"})
	if err != nil {
		return err
	}
	f.Start(ctx.Done())
	return engine.Run(ctx)
}
