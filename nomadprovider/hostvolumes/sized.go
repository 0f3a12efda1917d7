package hostvolumes

import (
	"context"
	"fmt"

	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
)

// sizedAgents is what [Agents] need in addition for volumes with an enforced size.
type sizedAgents interface {
	MakeSizedVolume(ctx context.Context, client, name string, size int64) error
	GrowSizedVolume(ctx context.Context, client, name string, size int64) (pending bool, err error)
	DeleteSizedVolume(ctx context.Context, client, name string) error
}

var _ sizedAgents = (*agents.Agents)(nil)

func (o Options) sized() (sizedAgents, error) {
	if a, ok := o.Agents.(sizedAgents); ok {
		return a, nil
	}
	return nil, fmt.Errorf("%T cannot enforce the size of a volume", o.Agents)
}

// enforcedSize returns the size of a new volume's file system, or 0 for a plain directory.
func enforcedSize(o controller.ProvisionOptions) (int64, error) {
	switch value, set := o.StorageClass.Parameters[volumesize.Parameter]; {
	case value == "true":
		return volumesize.For(*o.PVC.Spec.Resources.Requests.Storage())
	case value == "false" || !set:
		return 0, nil
	default:
		return 0, fmt.Errorf(`parameter %s of StorageClass %s is %q: use "true" or "false"`,
			volumesize.Parameter, o.StorageClass.Name, value)
	}
}
