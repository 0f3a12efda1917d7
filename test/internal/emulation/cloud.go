package emulation

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/informers"
	cloudprovider "k8s.io/cloud-provider"
	"k8s.io/cloud-provider/controllers/nodelifecycle"
	controllermetrics "k8s.io/component-base/metrics/prometheus/controllers"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// Cloud reports whether a Node that is not one of the cloud's machines exists. "No" without an error deletes the Node.
type Cloud func(*corev1.Node) (bool, error)

// GCP answers like a cloud-provider-gcp that does not know the label gke-unmanaged-node yet.
func GCP(n *corev1.Node) (bool, error) {
	if n.Spec.ProviderID != "" && !strings.HasPrefix(n.Spec.ProviderID, "gce://") {
		return false, errors.New("cannot split the provider ID")
	}
	return false, nil
}

// Azure answers like cloud-provider-azure.
func Azure(n *corev1.Node) (bool, error) {
	return n.Labels["kubernetes.azure.com/managed"] == "false" ||
		n.Spec.ProviderID != "" && !strings.HasPrefix(n.Spec.ProviderID, "azure://"), nil
}

// AWS answers like cloud-provider-aws.
func AWS(*corev1.Node) (bool, error) { return false, errors.New("instance not found") }

// instances has the methods of a cloud provider that the node lifecycle controller calls.
type instances struct {
	cloudprovider.InstancesV2
	platform *Platform
}

func (i instances) InstanceExists(_ context.Context, n *corev1.Node) (bool, error) {
	i.platform.lookupsOf(n.Name).Add(1)
	if n.Name == devcluster.OnPremNode {
		return true, nil
	}
	return i.platform.Cloud(n)
}

func (instances) InstanceShutdown(context.Context, *corev1.Node) (bool, error) { return false, nil }

type provider struct {
	cloudprovider.Interface
	instances instances
}

func (provider) Instances() (cloudprovider.Instances, bool)       { return nil, false }
func (p provider) InstancesV2() (cloudprovider.InstancesV2, bool) { return p.instances, true }

func (p *Platform) lookupsOf(node string) *atomic.Int64 {
	n, _ := p.lookups.LoadOrStore(node, new(atomic.Int64))
	return n.(*atomic.Int64)
}

// Lookups returns how often the node lifecycle controller has asked the cloud for a Node that was not ready.
func (p *Platform) Lookups(node string) int64 { return p.lookupsOf(node).Load() }

func (p *Platform) startCloud() {
	if p.Cloud == nil {
		return
	}
	ctx, factory := p.t.Context(), informers.NewSharedInformerFactory(p.kube, 0)
	controller, err := nodelifecycle.NewCloudNodeLifecycleController(factory.Core().V1().Nodes(), p.kube,
		provider{instances: instances{platform: p}}, period, 1)
	p.must(err)
	factory.Start(ctx.Done())
	p.background.Go(func() { controller.Run(ctx, controllermetrics.NewControllerManagerMetrics("emulation")) })
}
