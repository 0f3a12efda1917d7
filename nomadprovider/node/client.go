package node

import (
	"cmp"
	"fmt"
	"maps"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/room"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A Node represents a set of clients. This file has what differs if the set has only one member.

const (
	// conditionEligible is False while Nomad places nothing on the client.
	conditionEligible corev1.NodeConditionType = translate.Domain + "/Eligible"
	// refusalMemory is how long kube-scheduler avoids a client after it has refused a pod.
	refusalMemory = time.Minute
)

// Client makes a Node represent a single client of a virtual node. All fields are required.
type Client struct {
	ID string
	// Node is the name of the Node, from [config.VirtualNode.ClientNodeNames].
	Node string
	// Duplicate is true if the client also has another Node. This one is then retired.
	Duplicate bool
	// Pool is the Node of the whole pool. It knows the settings of Nomad's servers.
	Pool   *Node
	Fleet  *fleet.Fleet
	Offers *room.Offers
	// OtherJobs is ignored.
	OtherJobs *nomadclients.OtherJobs
}

// info returns the client. Its ID is empty if it is unknown or gone.
func (c *Client) info() nomadclients.ClientInfo {
	info, _ := c.Fleet.Client(c.ID)
	return info
}

// summarize returns the totals of the client. Like a Node, it keeps its capacity while it takes no pods.
func (c *Client) summarize(podsPerClient int) poolSummary {
	return summarize(c.asReady(), api.NodePoolAll, nil, podsPerClient)
}

// asReady returns the client as if it took pods, or nothing if it is unknown.
func (c *Client) asReady() (set []nomadclients.ClientInfo) {
	if info := c.info(); info.ID != "" {
		info.Status, info.Eligible = api.NodeStatusReady, true
		set = append(set, info)
	}
	return set
}

// allocatable returns the Node's offer. Until that is known, the adopted one stays, and a new Node takes no pods.
func (c *Client) allocatable(all corev1.ResourceList, adopted *corev1.NodeStatus) corev1.ResourceList {
	if offer := c.Offers.Of(c.Node, c.ID); offer != nil {
		return offer
	}
	if adopted != nil {
		return adopted.Allocatable.DeepCopy()
	}
	all[corev1.ResourcePods] = resource.MustParse("0")
	return all
}

// fault returns why the client cannot run pods, or the zero value.
func (c *Client) fault(vn *config.VirtualNode) fault {
	switch info := c.info(); {
	case info.ID == "" || fleet.Unreachable(info):
		return fault{reason: "NomadClientUnreachable", lost: true,
			message: "Nomad has lost contact with client " + cmp.Or(info.Name, c.ID)}
	case info.Status != api.NodeStatusReady:
		return fault{reason: ReasonNoReadyClients, message: fmt.Sprintf("Nomad client %s is %s", info.Name, info.Status)}
	case info.Agent == "" && vn.Runtimes[""].Driver != translate.DriverMock:
		return fault{reason: "NoAgent",
			message: fmt.Sprintf("the agent does not run on Nomad client %s: run kubectl nomad status", info.Name)}
	}
	return fault{}
}

// images returns status.images. Until the agent reports, those of the adopted status stay. That can be nil.
func (c *Client) images(adopted *corev1.NodeStatus) []corev1.ContainerImage {
	images, reported := c.Fleet.NodeImages(c.ID)
	if !reported && adopted != nil && adopted.NodeInfo.MachineID == c.ID {
		return adopted.Images
	}
	return images
}

// describe adds the client's own properties to its Node.
func (c *Client) describe(node *corev1.Node, vn *config.VirtualNode, previous []corev1.NodeCondition, now time.Time) {
	info := c.info()
	own := map[string]string{
		corev1.LabelTopologyZone: info.Datacenter, nodelabels.Class: info.Class, nodelabels.ClientName: info.Name,
	}
	for _, key := range vn.ClientMeta {
		own[config.MetaLabelPrefix+key] = info.Meta[key]
	}
	for name := range info.HostVolumes {
		own[nodelabels.HostVolumePrefix+name] = "true"
	}
	maps.DeleteFunc(own, func(key, value string) bool {
		_, configured := vn.Labels[key]
		return configured || value == "" || len(validation.IsQualifiedName(key))+len(validation.IsValidLabelValue(value)) > 0
	})
	maps.Copy(node.Labels, own)
	node.Labels[nodelabels.ClientID] = c.ID
	// metrics-server adds no name of a Node to its requests, and all these Nodes have one address.
	node.Annotations["metrics.k8s.io/resource-metrics-path"] = "/nodes/" + c.Node + "/metrics/resource"
	node.Status.NodeInfo.MachineID, node.Status.NodeInfo.OSImage = c.ID, cmp.Or(info.OSImage, "unknown")

	disk := newCondition(previous, now, corev1.NodeDiskPressure, false, "KubeletHasNoDiskPressure", "the client has room")
	if c.Fleet.HasDiskPressure(c.ID) {
		disk = newCondition(previous, now, disk.Type, true, "KubeletHasDiskPressure", "a disk of the client is almost full")
	}
	for i, have := range node.Status.Conditions {
		if have.Type == disk.Type {
			node.Status.Conditions[i] = disk
		}
	}
	reason, message := "Eligible", "Nomad places jobs on the client"
	if info.Draining {
		reason, message = "Draining", "Nomad drains the client"
	} else if !info.Eligible {
		reason, message = "Ineligible", "to use the client again, run: nomad node eligibility -enable "+c.ID
	}
	node.Status.Conditions = append(node.Status.Conditions,
		newCondition(previous, now, conditionEligible, info.Eligible, reason, message))
}

// Refused makes kube-scheduler prefer other Nodes for a while, because Nomad could not place a pod of this one.
func (n *Node) Refused() {
	n.refusedAt.Store(new(n.o.Clock.Now()))
	select {
	case n.retaint <- struct{}{}:
	default:
	}
}

// wantedTaints returns the configured taints, and those that follow from the state of the Node.
func (n *Node) wantedTaints() []corev1.Taint {
	all := append([]corev1.Taint(nil), n.taints...)
	add := func(key string, effect corev1.TaintEffect) { all = append(all, corev1.Taint{Key: key, Effect: effect}) }
	if n.retired() {
		add(nodelabels.TaintRetired, corev1.TaintEffectNoSchedule)
	}
	if c := n.o.Client; c != nil && c.info().ID != "" && !c.info().Eligible {
		add(nodelabels.TaintIneligible, corev1.TaintEffectNoSchedule)
	}
	if n.o.Client != nil && n.unready() != "" {
		add(nodelabels.TaintUnready, corev1.TaintEffectNoSchedule)
	}
	if c := n.o.Client; c != nil && n.o.Config.Autoscale != nil && !c.Fleet.HasPods(c.ID) {
		add(nodelabels.TaintEmpty, corev1.TaintEffectPreferNoSchedule) // kube-scheduler would prefer it
	}
	if at := n.refusedAt.Load(); at != nil && n.o.Clock.Since(*at) < refusalMemory {
		add(nodelabels.TaintRefused, corev1.TaintEffectPreferNoSchedule)
	}
	return all
}
