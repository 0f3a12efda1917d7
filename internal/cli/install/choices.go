package install

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// Choices are the flags that shape a new values file. An existing file must agree with them.
type Choices struct {
	NoPodNetwork, NoNodePerClient, NoOversubscription bool
	// ConsulAddress selects Consul as the store of the pod network.
	ConsulAddress string
	// Set has further values, as KEY=YAML.
	Set []string
}

// apply sets the values that the user has named.
func (ch Choices) apply(t valueTree) error {
	var all []setting
	if ch.ConsulAddress != "" {
		all = append(all, setting{"podNetwork.consulAddress", ch.ConsulAddress})
	}
	for _, text := range ch.Set {
		s, err := parseSetting(text)
		if err != nil {
			return err
		}
		all = append(all, s)
	}
	for _, s := range all {
		if err := t.set(s.key, s.value); err != nil {
			return fmt.Errorf("--set %s: %w", s.key, err)
		}
	}
	return nil
}

// shape gives a new file the user's values, and then the pod network, oversubscription, a Node for each client, and
// prePull.
func (ch Choices) shape(t valueTree, path string, clients []*api.NodeListStub) error {
	if err := ch.apply(t); err != nil {
		return err
	}
	text, _ := t.encode() // it was YAML before
	v, err := parseValues(path, text)
	if err != nil {
		return err
	}
	if !ch.NoPodNetwork && v.config.Site == "" {
		err = t.setDefault("podNetwork.enabled", true)
	}
	err = cmp.Or(err, t.setDefault("oversubscription", ch.oversubscribes(v.config)))
	for i, vn := range v.config.VirtualNodes {
		key := fmt.Sprintf("config.virtualNodes.%d.", i)
		err = cmp.Or(err, t.setDefault(key+"name", vn.Name), t.setDefault(key+"prePull", true))
		if !ch.NoNodePerClient {
			err = cmp.Or(err, t.setDefault(key+"nodePerClient", true))
		}
		if t.get(key+"nodePerClient") == true {
			err = cmp.Or(err, t.setDefault(key+"maxClients", maxClients(vn, clients)))
		}
	}
	return err
}

// oversubscribes reports whether a new installation turns on Nomad's memory oversubscription.
func (ch Choices) oversubscribes(cfg *config.Config) bool {
	unwanted := func(n config.VirtualNode) bool { return n.MemoryOversubscription != nil && !*n.MemoryOversubscription }
	return !ch.NoOversubscription && !slices.ContainsFunc(cfg.VirtualNodes, unwanted)
}

// check returns an error if the values contradict a flag, or have several documents. A repeated command passes.
func (ch Choices) check(v *values) error {
	if all := config.DocumentWarnings(v.path, v.text); len(all) > 0 { // Helm would install what nothing has checked
		return errors.New(all[0].String())
	}
	file, _ := decodeTree(v.text) // parseValues has decoded it
	wanted, _ := decodeTree(v.text)
	if err := ch.apply(wanted); err != nil {
		return err
	}
	perClient := slices.ContainsFunc(v.config.VirtualNodes, func(n config.VirtualNode) bool { return n.NodePerClient })
	switch key := missingKey("", map[string]any(file), map[string]any(wanted)); {
	case ch.NoPodNetwork && v.podNetwork.On():
		return fmt.Errorf("--no-pod-network: %s has podNetwork: remove that, or the flag", v.path)
	case ch.NoNodePerClient && perClient:
		return fmt.Errorf("--no-node-per-client: %s has nodePerClient: remove that, or the flag", v.path)
	case ch.NoOversubscription && file["oversubscription"] == true:
		return fmt.Errorf("--no-oversubscription: %s has oversubscription: true: set that to false, or remove the flag", v.path)
	case key != "":
		return fmt.Errorf("%s exists, and --set and --consul-address apply only to a new file: set %s there", v.path, key)
	}
	return nil
}

// maxClients lets a pool double. It is never below the configured value or the default.
func maxClients(vn config.VirtualNode, clients []*api.NodeListStub) int {
	return min(max(2*len(clientsOf(vn, clients)), vn.MaxClients), config.HighestMaxClients)
}

// clientsOf returns the clients of a virtual node that are not down.
func clientsOf(vn config.VirtualNode, all []*api.NodeListStub) []*api.NodeListStub {
	return slices.DeleteFunc(slices.Clone(all), func(c *api.NodeListStub) bool {
		return c.Status == api.NodeStatusDown || !nomadclients.InPool(c.NodePool, c.Datacenter, vn.NodePool, vn.Datacenters)
	})
}
