package nomadprovider

import (
	"context"
	"errors"
	"net"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/caches"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/otherclusters"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeaccess"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeops"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// startVolumeOps starts the service behind clones and `nomad-kubelet volume`. It adds to o what the provider has.
func (p *Provider) startVolumeOps(
	ctx context.Context, nodes []*virtualNode, shared *caches.Caches, o volumeops.Options,
) *volumeops.Service {
	o.Cluster, o.Volumes = p.Cluster, shared.Core().V1().PersistentVolumes().Informer()
	claims := shared.Core().V1().PersistentVolumeClaims().Informer()
	shared.Start(ctx.Done())
	o.OtherJobs = func(ctx context.Context) ([]volumeapi.Job, error) {
		return otherclusters.Jobs(ctx, p.Nomad, p.Config.VirtualNodes, p.Cluster)
	}
	o.Kube, o.Evict, o.DiskPressure, o.Log = p.Kube, p.AsNode.Evict, p.Config.DiskPressure, p.Log.Named("volumes")
	for _, v := range nodes {
		for _, n := range v.views {
			o.Nodes = append(o.Nodes, volumeops.Node{Name: n.name, Pool: v.config.Name, Has: n.has})
		}
	}
	service := volumeops.Start(ctx, o)
	volumeops.ServeVMOrders(service, claims)
	go p.door.Run(ctx, volumeaccess.Options{
		Kube: p.Kube, Site: o.Site, Log: o.Log,
		Serve: func(conn net.Conn, user volumeaccess.User) { service.Serve(conn, user) },
		Proxy: func(ctx context.Context) (string, error) {
			if p.webhook == nil {
				return "", errors.New("the command needs the port of the webhook: set webhookAddress for nomad-kubelet")
			}
			return p.webhook.ProxyPath(ctx)
		},
	})
	return service
}
