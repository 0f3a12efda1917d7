package doctor

import (
	"context"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
)

const noLabel = "labelled namespaces get no new pods"

// webhookPermissions returns the rules of deploy/kubernetes/webhook.yaml.
func webhookPermissions() []permission {
	list := []permission{
		{group: "admissionregistration.k8s.io", resource: "mutatingwebhookconfigurations", name: offload.Configuration,
			verbs: []string{"list", "watch", "update"}, breaks: noLabel, vital: true, perSite: true},
		{resource: "namespaces", verbs: []string{"get"}, breaks: noLabel, vital: true},
		{resource: "namespaces", verbs: []string{"list", "watch"}, breaks: "a label without effect gets no event"},
	}
	for _, p := range burstPermissions {
		if p.breaks == noPolicy {
			p.breaks = "if the cluster has this kind of policy, no new pod starts"
			list = append(list, p)
		}
	}
	return list
}

func (d *Doctor) webhook(ctx context.Context, r *report.Report) {
	if d.Config.WebhookAddress != "" {
		d.permissions(ctx, r, "permissions for the webhook", webhookPermissions())
	}
}
