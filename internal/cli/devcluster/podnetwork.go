package devcluster

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The settings of the pod network. They are constant, because a machine has only one
// pod network.
const (
	clusterCIDR   = "10.244.0.0/16"
	onPremPodCIDR = "10.244.1.0/24"
	burstCIDR     = "10.77.0.0/16"
	hostCIDR      = "10.78.0.0/20"
	clusterDNS    = "10.96.0.10"
	nodeLocalDNS  = "169.254.20.53" // the name server of pods on Nomad
	clusterDomain = "cluster.local"
	overlayDevice = "nb0"
	consulHTTP    = 8500
	consulDNS     = 8600
)

// netbridgeIPAM is the CNI plugin that assigns addresses to pods on Nomad.
const netbridgeIPAM = "netbridge-ipam"

// podNetworkComponents are the components that [Options.PodNetwork] adds.
var podNetworkComponents = []string{Consul, Netbridge, OnPremNetbridge, KubeProxy, OnPremKubeProxy, CoreDNS}

// startConsul creates the network link to the regular node, starts Consul, and writes the pod network's settings to
// Consul.
func (c *Cluster) startConsul(ctx context.Context) error {
	if err := c.createUnderlay(ctx); err != nil {
		return err
	}
	if err := os.MkdirAll(c.CNIConfigDir(), 0o755); err != nil || c.opts.NoConsul {
		return err
	}
	if err := c.Start(ctx, Consul); err != nil || c.opts.NotInstalled {
		return err
	}
	return c.setFabric(ctx, "")
}

// joinOnPremNode adds the regular node to the pod network. Its kubelet must be running.
func (c *Cluster) joinOnPremNode(ctx context.Context) error {
	if c.opts.NAT && !c.opts.NotInstalled {
		uid, err := c.onPremUID()
		if err == nil {
			err = c.setFabric(ctx, "k8s/"+uid)
		}
		if err != nil {
			return err
		}
	}
	for _, name := range []string{OnPremNetbridge, OnPremKubeProxy} {
		if name == OnPremNetbridge && c.opts.NotInstalled {
			continue
		}
		if err := c.Start(ctx, name); err != nil {
			return err
		}
	}
	return c.startCoreDNS(ctx)
}

// joinNomad adds the Nomad client to the pod network.
func (c *Cluster) joinNomad(ctx context.Context) error {
	if err := c.Start(ctx, Netbridge); err != nil {
		return err
	}
	if c.opts.hasNetController() {
		if err := c.Start(ctx, NetController); err != nil {
			return err
		}
	}
	err := c.step("pod network on Nomad", func() (string, error) {
		if c.inPodNetwork(ctx) == nil {
			return "ready", nil
		}
		// Send SIGHUP to the Nomad client, so that it loads the new CNI network.
		for _, a := range c.agents() {
			if a.client {
				if err := c.Signal(a.component, syscall.SIGHUP); err != nil {
					return "", err
				}
			}
		}
		return "ready", c.ready(ctx, Nomad, nil, c.inPodNetwork)
	})
	if err != nil {
		return err
	}
	return c.shareImages(ctx)
}

// inPodNetwork checks that a Nomad client has loaded the CNI network of netbridge.
func (c *Cluster) inPodNetwork(ctx context.Context) error {
	client, err := c.NomadClient()
	if err != nil {
		return err
	}
	defer client.Close()
	stubs, _, err := client.Nodes().List(nil)
	if err != nil {
		return err
	}
	for _, s := range stubs {
		node, _, err := client.Nodes().Info(s.ID, nil)
		if err != nil {
			return err
		}
		ours := func(n *api.NetworkResource) bool { return n.Mode == string(translate.NetworkNetbridge) }
		if node.NodeResources != nil && slices.ContainsFunc(node.NodeResources.Networks, ours) {
			return nil
		}
	}
	return errors.New("no Nomad client is in the pod network yet")
}

// shareImages copies the demo's images to the regular node, whose containerd might not reach the registry.
func (c *Cluster) shareImages(ctx context.Context) error {
	return c.step("images for "+OnPremNode, func() (string, error) {
		file := filepath.Join(c.opts.Dir, "run", "images.tar")
		defer os.Remove(file)
		f, err := os.Create(file)
		if err != nil {
			return "", err
		}
		defer f.Close()
		if err := c.engines()[0].saveImages(ctx, f, busyboxImage, pauseImage); err != nil {
			return "", err
		}
		return "copied from Nomad's Docker", c.ctr(ctx, "images", "import", file)
	})
}
