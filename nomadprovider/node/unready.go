package node

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A client on which a new pod would not work still serves its running pods. Ready=False would evict those, and remove
// them from their Services. So the cause has a condition of its own.

const (
	// conditionClientsReady is False while a client of the Node gets no new pods because of a fault.
	conditionClientsReady corev1.NodeConditionType = translate.Domain + "/ClientsReady"
	reasonClientUnready                            = "ClientNotReady"
	// mostUnready is the number of clients that the condition names.
	mostUnready = 3
)

// unready says which clients of the Node get no new pods, and why. It is empty if there are none.
func (n *Node) unready() string {
	var clients []nomadclients.ClientInfo
	if n.o.Client != nil {
		clients = append(clients, n.o.Client.info())
	} else {
		clients = n.o.Clients.List()
	}
	var lines []string
	for _, c := range clients {
		cause := c.Unready(n.o.Config.Runtimes[""], n.o.Config.Network)
		if cause != "" && n.InCapacity(c) && c.Status == api.NodeStatusReady {
			lines = append(lines, fmt.Sprintf("Nomad client %s gets no new pods: %s", c.Name, cause))
		}
	}
	if slices.Sort(lines); len(lines) > mostUnready {
		lines = append(lines[:mostUnready], fmt.Sprintf("%d more: run kubectl nomad status", len(lines)-mostUnready))
	}
	return strings.Join(lines, ". ")
}

// clientsReadyLocked returns the condition for a result of [Node.unready], and records an event if it is news.
func (n *Node) clientsReadyLocked(unready string) corev1.NodeCondition {
	now := n.o.Clock.Now()
	if unready == "" {
		return newCondition(n.conditions, now, conditionClientsReady, true, "ClientsReady", "no client reports a fault")
	}
	if !slices.ContainsFunc(n.conditions, func(c corev1.NodeCondition) bool { return c.Message == unready }) {
		n.o.Recorder.Event(n.ref, corev1.EventTypeWarning, reasonClientUnready, unready)
	}
	return newCondition(n.conditions, now, conditionClientsReady, false, reasonClientUnready, unready)
}
