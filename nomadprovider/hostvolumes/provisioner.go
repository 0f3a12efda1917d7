package hostvolumes

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/util/workqueue"
	"sigs.k8s.io/sig-storage-lib-external-provisioner/v13/controller"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/abandoned"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/autoscale"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/claimcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/feasible"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/provisionlib"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/volumeops"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agents"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Node is a virtual node.
type Node struct {
	Name string
	// Clients returns the node's Nomad clients.
	Clients func() []Client
	// OneClient is true for the Node of a single client.
	OneClient bool
	// Feasible is optional. It returns the IDs of those clients that could run a pod: at least one, in the given order.
	Feasible func(ctx context.Context, pod *corev1.Pod, ids []string) ([]string, error)
}

// Client is a Nomad client.
type Client struct {
	ID, Name string
	// Ready reports whether the client accepts new allocations.
	Ready bool
	// CPUModel is the CPU model of the client's VMs, or empty for qemu's default.
	CPUModel string
	// Agent is the version of the client's agent, or 0 if it is unknown.
	Agent int
	// VMDefinition is the latest version of a VM's machine that the client can run. With 0, Agent decides.
	VMDefinition int
}

// Agents creates and deletes the directories of volumes on Nomad clients.
type Agents interface {
	// MakeVolume creates a volume unless it exists.
	MakeVolume(ctx context.Context, client, name string) error
	// DeleteVolume deletes a volume. It does not fail if the volume does not exist.
	DeleteVolume(ctx context.Context, client, name string) error
}

// Options configure [Run]. Only Recorder, Abandoned, Copies, Scaler and Site are optional.
type Options struct {
	Kube   kubernetes.Interface
	Agents Agents
	// Nodes begins with the Node of a pool.
	Nodes []Node
	Log   hclog.Logger
	// Recorder gets the events about the expansion of claims.
	Recorder record.EventRecorder
	// Abandoned lets the volumes of clients that are gone disappear.
	Abandoned *abandoned.List
	// Copies makes clones, and knows which client has which volume.
	Copies *volumeops.Service
	// Scaler chooses and protects the clients in pools with autoscale.
	Scaler *autoscale.Scaler
	Site   site.Name

	// again makes the provisioner look at a claim. [Run] sets it.
	again func(*corev1.PersistentVolumeClaim)
}

const (
	// minRetryDelay is the first delay after a failure.
	minRetryDelay = time.Second
	// maxRetryDelay is the longest delay after repeated failures.
	maxRetryDelay = time.Minute

	// labelProvidedBy is a label of all virtual nodes, including those of other installations.
	labelProvidedBy = translate.Domain + "/provided-by"

	annSelectedNode = "volume.kubernetes.io/selected-node"
)

// Run provisions volumes until ctx ends. The caller must make sure that only one process runs it.
func Run(ctx context.Context, o Options) {
	limiter := workqueue.NewTypedItemExponentialFailureRateLimiter[string](minRetryDelay, maxRetryDelay)
	var wg sync.WaitGroup
	defer wg.Wait()
	claims := coreinformers.NewPersistentVolumeClaimInformer(o.Kube, metav1.NamespaceAll, controller.DefaultResyncPeriod,
		cache.Indexers{})
	volumes := o.volumeInformer()
	claimTurns, volumeTurns, results := newTurns(claims), newTurns(volumes), &outcomes{}
	o.again = func(claim *corev1.PersistentVolumeClaim) { claimTurns.queue.Add(jobOf(claim)) }
	o.cancelDeletedClones(claims)
	c := provisionlib.NewController(ctx, o.Kube, o.Site.Provisioner(), &provisioner{o},
		controller.ClaimsInformer(claimTurns), controller.VolumesInformer(volumeTurns), controller.RateLimiter(results),
		controller.LeaderElection(false), controller.CreateProvisionedPVLimiter(limiter),
		controller.FailedProvisionThreshold(0), controller.FailedDeleteThreshold(0),
		// With the finalizer, a deleted PersistentVolume stays until its directory is deleted.
		controller.AddFinalizer(true),
		// Process one claim at a time, so that provisioner.candidates sees the volumes of all earlier claims.
		controller.Threadiness(1),
	)
	if slices.ContainsFunc(o.Nodes, func(n Node) bool { return n.OneClient }) {
		wg.Go(func() { migrate(ctx, o) })
	}
	if o.Abandoned != nil {
		wg.Go(func() { sweepAbandoned(ctx, o) })
	}
	for _, t := range []*turns{claimTurns, volumeTurns} {
		wg.Go(func() { t.RunWithContext(ctx) })
		wg.Go(func() { t.feed(ctx, results) })
	}
	wg.Go(func() { expandClaims(ctx, o, claims) })
	c.Run(ctx)
}

type provisioner struct{ Options }

var (
	_ controller.Provisioner = (*provisioner)(nil)
	_ controller.Qualifier   = (*provisioner)(nil)
)

// ShouldProvision implements [controller.Qualifier]. It skips claims for the virtual nodes of another nomad-kubelet.
func (p *provisioner) ShouldProvision(ctx context.Context, claim *corev1.PersistentVolumeClaim) bool {
	name := claim.Annotations[annSelectedNode]
	if name == "" || p.node(name) != nil {
		return true
	}
	node, err := p.Kube.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
	// Our volumes work neither on regular nodes nor on other sites. Accept such a claim anyway, so that Provision can
	// report an error event.
	return err == nil && (node.Labels[labelProvidedBy] == "" || site.Of(node.Labels) != p.Site)
}

func (p *provisioner) node(name string) *Node {
	for i := range p.Nodes {
		if p.Nodes[i].Name == name {
			return &p.Nodes[i]
		}
	}
	return nil
}

// Provision implements [controller.Provisioner]. It creates a directory for the claim on a Nomad client of the claim's
// virtual node.
func (p *provisioner) Provision(ctx context.Context, o controller.ProvisionOptions) (
	*corev1.PersistentVolume, controller.ProvisioningState, error) {
	node, err := p.nodeOf(o)
	if err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	size, err := enforcedSize(o)
	if err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	if data, err := p.ownData(ctx, o); err != nil {
		return nil, controller.ProvisioningFinished, err
	} else if data != nil {
		pv, err := p.reuse(ctx, o, data, size)
		return pv, controller.ProvisioningFinished, err
	} else if _, isSnapshot := vmsnapshot.Of(o.PVC); isSnapshot {
		return nil, controller.ProvisioningFinished, errors.New("the claim waits until its snapshot is taken")
	}
	clients, err := p.candidates(ctx, node, o.PVC)
	mayLeave := node.OneClient && o.SelectedNodeName != ""
	if mayLeave && errors.Is(err, feasible.ErrNone) {
		clients, err = p.instead(ctx, o, err)
		mayLeave = false
	}
	if errors.Is(err, feasible.ErrNone) || errors.Is(err, errNoClient) && node.OneClient && p.Scaler.Enabled() {
		return nil, controller.ProvisioningReschedule, err // the Node may never take the pod
	} else if err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	if o.PVC.Spec.DataSource != nil {
		return p.clone(ctx, o, node, clients, size)
	}
	client, refused, err := p.makeOnFirst(ctx, clients, o.PVName, size)
	if refused && mayLeave {
		if clients, err = p.instead(ctx, o, err); err == nil {
			client, refused, err = p.makeOnFirst(ctx, clients, o.PVName, size)
		}
	}
	if refused && node.OneClient {
		return nil, controller.ProvisioningReschedule, err // the pod may fit on another virtual node, or be corrected
	} else if err != nil {
		return nil, controller.ProvisioningFinished, err
	}
	p.Copies.Made(o.PVC, localpv.Place{Client: client.ID, Volume: o.PVName})
	p.Log.Info("volume created", "volume", o.PVName, "client", client.Name)
	return p.persistentVolume(o, client), controller.ProvisioningFinished, nil
}

// makeOnFirst creates a volume on the first client that can, and otherwise reports whether all have refused. It does
// not go past a client that gives no answer, because that one may have the volume now.
func (p *provisioner) makeOnFirst(
	ctx context.Context, clients []Client, name string, size int64,
) (_ Client, refused bool, _ error) {
	const shown = 3
	var errs []error
	for _, c := range clients {
		release, err := p.Scaler.Protect(ctx, c.ID)
		if err != nil {
			errs = append(errs, fmt.Errorf("client %s: %w", c.Name, err))
			continue
		}
		err = p.makeVolume(ctx, c.ID, name, size)
		if release(); err == nil {
			return c, false, nil
		}
		err = fmt.Errorf("create the volume on Nomad client %s: %w", c.Name, err)
		if answer, ok := errors.AsType[*agents.Error](err); !ok || answer.Status == http.StatusServiceUnavailable {
			return Client{}, false, err
		}
		errs = append(errs, err)
	}
	if len(errs) > shown {
		errs = append(errs[:shown], fmt.Errorf("and on %d more clients", len(errs)-shown))
	}
	return Client{}, true, errors.Join(errs...)
}

func (p *provisioner) makeVolume(ctx context.Context, client, name string, size int64) error {
	if size == 0 {
		return p.Agents.MakeVolume(ctx, client, name)
	}
	a, err := p.sized()
	if err != nil {
		return err
	}
	return a.MakeSizedVolume(ctx, client, name, size)
}

// client also returns a client that has left the node.
func (n *Node) client(id string) Client {
	for _, c := range n.Clients() {
		if c.ID == id {
			return c
		}
	}
	return Client{ID: id, Name: id}
}

func (p *provisioner) persistentVolume(o controller.ProvisionOptions, client Client) *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: o.PVName, Labels: p.Site.Labels()},
		Spec: corev1.PersistentVolumeSpec{
			AccessModes: o.PVC.Spec.AccessModes, VolumeMode: new(corev1.PersistentVolumeFilesystem),
			Capacity: corev1.ResourceList{corev1.ResourceStorage: o.PVC.Spec.Resources.Requests[corev1.ResourceStorage]},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: translate.CSIDriverHostVolume, VolumeHandle: o.PVName,
				VolumeAttributes: map[string]string{
					translate.AttributeClient: client.ID, vmdefinition.CPUAttribute: client.CPUModel,
					vmdefinition.Attribute: strconv.Itoa(max(client.VMDefinition, vmdefinition.For(client.Agent))),
				},
			}},

			NodeAffinity: localpv.Affinity(client.ID, p.nodesWith(client)),
		},
	}
	if size, _ := enforcedSize(o); size > 0 { // Provision has reported the error
		pv.Spec.CSI.VolumeAttributes[volumesize.Attribute] = "true"
		pv.Spec.Capacity[corev1.ResourceStorage] = *resource.NewQuantity(size, resource.BinarySI)
	}
	if r := o.StorageClass.ReclaimPolicy; r != nil {
		pv.Spec.PersistentVolumeReclaimPolicy = *r
	}
	return pv
}

// nodesWith returns the names of the pools' Nodes that contain the given client. The name of a client's own Node is of
// no use, because another client can get it later.
func (p *provisioner) nodesWith(client Client) (names []string) {
	for _, n := range p.Nodes {
		if !n.OneClient && slices.ContainsFunc(n.Clients(), func(c Client) bool { return c.ID == client.ID }) {
			names = append(names, n.Name)
		}
	}
	return names
}

// parameterNode is a StorageClass parameter. With volumeBindingMode Immediate, it selects the virtual node of
// new volumes.
const parameterNode = "virtualNode"

// nodeOf returns the virtual node for a claim: the node that the scheduler has selected, or else the node that the
// StorageClass names. It also rejects unsupported settings. Its errors appear as events of the claim.
func (p *provisioner) nodeOf(o controller.ProvisionOptions) (*Node, error) {
	class := o.StorageClass
	if err := claimcheck.Provisionable(&o.PVC.Spec); err != nil {
		return nil, err
	}
	if len(class.MountOptions) > 0 {
		return nil, fmt.Errorf("StorageClass %s has mountOptions: volumes on a Nomad client have none", class.Name)
	}
	for name := range class.Parameters {
		if name != parameterNode && name != volumesize.Parameter {
			return nil, fmt.Errorf("StorageClass %s has the unknown parameter %s: remove it", class.Name, name)
		}
	}
	name, source := o.SelectedNodeName, "the scheduler has selected"
	if name == "" {
		name, source = class.Parameters[parameterNode], "StorageClass "+class.Name+" names"
	}
	switch node := p.node(name); {
	case node != nil:
		return node, nil
	case name != "":
		return nil, fmt.Errorf("%s node %s, which is not a virtual node: "+
			"add allowedTopologies with type: virtual-kubelet to StorageClass %s, or use the class of the node's site",
			source, name, class.Name)
	case len(p.Nodes) > 0 && !slices.ContainsFunc(p.Nodes[1:], func(n Node) bool { return !n.OneClient }):
		return &p.Nodes[0], nil
	}
	return nil, fmt.Errorf("there are several virtual nodes: set volumeBindingMode WaitForFirstConsumer "+
		"or parameter %s in StorageClass %s", parameterNode, class.Name)
}
