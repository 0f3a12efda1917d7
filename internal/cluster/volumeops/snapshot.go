package volumeops

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"
	storage "k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmorder"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmsnapshot"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// A snapshot is the work that takes one. It makes all its volumes at once, on the client of their sources. The
// provisioner then finds them, as it would find those of an earlier leader.
type snapshot struct {
	vmOrders
	root *corev1.PersistentVolumeClaim
	name string

	claims []*corev1.PersistentVolumeClaim
	// client is empty until it may have volumes of the claims.
	client string
	at     time.Time
	// moment is nil unless the VM runs.
	moment *moment
	// leave frees its share of the clones, which bounds the copies without a PersistentVolume. It may be nil.
	leave func()
}

// handleOf returns the name that the provisioner gives to the volume of a claim.
func handleOf(claim *corev1.PersistentVolumeClaim) string { return "pvc-" + string(claim.UID) }

func (s *snapshot) prepare(ctx context.Context) (_ time.Time, err error) {
	if s.claims, err = s.members(ctx, s.root, s.name); err != nil {
		return s.at, err
	} else if slices.ContainsFunc(s.claims, func(c *corev1.PersistentVolumeClaim) bool { return !isUnbound(c) || isTaken(c) }) {
		return s.at, fmt.Errorf("snapshot %s exists already: use another name", s.name)
	}
	if s.leave, err = s.cloning.Acquire(ctx, s.root.Namespace, 1); err != nil {
		return s.at, err
	}
	var sources []*volume
	order := volumeapi.Order{Action: volumeapi.Duplicate, Namespace: s.root.Namespace}
	var admits []func()
	for _, claim := range s.claims {
		admit, end, err := s.beginTask(sourceOf(claim), cloned, false)
		if err != nil {
			return s.at, err
		}
		defer end()
		v, err := s.resting(ctx, sourceOf(claim))
		if err == nil {
			err = errors.Join(checkSource(claim, v), s.checkMember(ctx, claim, v))
		}
		if err != nil {
			return s.at, err
		}
		sources, admits = append(sources, v), append(admits, admit)
		order.Pairs = append(order.Pairs, volumeapi.Pair{From: v.handle(), To: handleOf(claim)})
	}
	client, err := s.commonClient(sources)
	if err != nil {
		return s.at, err
	}
	ctx, endMoment := context.WithCancel(ctx)
	defer endMoment()
	if s.moment, err = s.momentOf(ctx, sources); err != nil {
		return s.at, err
	}
	if s.at, order.Moment = time.Now(), s.moment.id(); s.moment != nil {
		s.at = s.moment.At
		for _, admit := range admits {
			admit()
		}
	}
	s.client = client
	return s.at, s.moment.explain(s.duplicate(ctx, client, order))
}

func isTaken(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Annotations[vmsnapshot.Taken] != ""
}

// bindingPatience is how long the provisioner gets for the claims of a snapshot.
const bindingPatience = 2 * time.Minute

func (s *snapshot) commit(ctx context.Context, _ <-chan struct{}) (time.Time, error) {
	what := "the claims while no pod writes to them"
	if s.moment != nil {
		if what = s.moment.String(); s.moment.warning() != "" {
			s.Recorder.Event(s.root, corev1.EventTypeWarning, reasonNotFrozen, s.moment.warning())
		}
	}
	if err := s.bind(ctx); err != nil {
		return s.at, err
	}
	s.Recorder.Eventf(s.claims[0], corev1.EventTypeNormal, "SnapshotTaken", "The snapshot is a copy of %s", what)
	return s.at, nil
}

// bind returns when each claim has its volume.
func (s *snapshot) bind(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, bindingPatience)
	defer cancel()
	for _, claim := range s.claims {
		s.Catalog.add(localpv.Place{Client: s.client, Volume: handleOf(claim)})
		if err := s.handOver(ctx, claim); err != nil {
			return err
		}
	}
	for _, claim := range s.claims {
		var bound bool
		until(ctx, func() bool {
			// An earlier listing of the client can replace the entry.
			s.Catalog.add(localpv.Place{Client: s.client, Volume: handleOf(claim)})
			now := s.cached(keyOf(claim))
			gone := now == nil || now.UID != claim.UID || now.DeletionTimestamp != nil
			bound = !gone && now.Status.Phase == corev1.ClaimBound
			return gone || bound
		})
		if !bound {
			return fmt.Errorf("claim %s is deleted, or has got no volume: see its events", claim.Name)
		}
	}
	return nil
}

// handOver notes the moment in a claim, and starts the provisioner, as the scheduler would.
func (s *snapshot) handOver(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	on, _ := s.Clients.Client(s.client)
	var node string
	for _, n := range s.Nodes { // the Node of a client comes after that of its pool
		if n.Has(on) {
			node = n.Name
		}
	}
	if node == "" {
		return fmt.Errorf("client %s belongs to no virtual node: move the claims", s.clientName(s.client))
	}
	return retry.RetryOnConflict(retry.DefaultBackoff, func() error {
		now, err := s.getClaim(ctx, keyOf(claim))
		if err != nil || now.UID != claim.UID || isTaken(now) {
			return err
		}
		metav1.SetMetaDataAnnotation(&now.ObjectMeta, vmsnapshot.Taken, s.at.UTC().Format(time.RFC3339Nano))
		metav1.SetMetaDataAnnotation(&now.ObjectMeta, storage.AnnSelectedNode, node)
		_, err = s.Kube.CoreV1().PersistentVolumeClaims(now.Namespace).Update(ctx, now, metav1.UpdateOptions{})
		return err
	})
}

// takeOver completes a confirmed snapshot, whose volumes exist.
func (s *snapshot) takeOver(ctx context.Context, o vmorder.Order) error {
	source, err := s.volume(ctx, keyOf(s.root))
	if err == nil {
		s.claims, err = s.members(ctx, s.root, s.name)
	}
	if err == nil {
		s.client, s.at = source.client(), o.Moment
	}
	if err != nil || o.State != vmorder.Confirmed || o.GivenUp {
		return errInterrupted
	}
	until(ctx, func() bool { return s.Connected(s.client) || time.Since(s.since) > patience })
	for _, claim := range s.claims {
		found, err := s.ask(ctx, s.client, volumeapi.Order{Action: volumeapi.Inspect, Volume: handleOf(claim), Brief: true})
		if !found.Exists {
			return errors.Join(errInterrupted, err)
		}
	}
	return s.bind(ctx)
}

// end erases the volumes of a failed snapshot in the background. Nothing else would, and no quota counts them.
func (s *snapshot) end(result error) {
	if s.leave != nil {
		s.leave()
	}
	if result == nil || s.client == "" {
		return
	}
	go func() {
		for pause := time.Second; ; pause = min(2*pause, 5*time.Minute) {
			if s.claims = slices.DeleteFunc(s.claims, s.sweep); len(s.claims) == 0 || !timeutil.Sleep(s.term, pause) {
				return
			}
		}
	}()
}

// sweep reports whether the client no longer has a volume of the claim without a PersistentVolume.
func (s *snapshot) sweep(claim *corev1.PersistentVolumeClaim) bool {
	now, err := s.getClaim(s.term, keyOf(claim))
	_, known := s.Clients.Client(s.client)
	switch exists := err == nil && now.UID == claim.UID; {
	case err != nil && !apierrors.IsNotFound(err):
		return false
	case exists && !isUnbound(now), !known:
		return true
	case exists && isTaken(now) && now.DeletionTimestamp == nil: // the provisioner may be at work
		return false
	}
	// With a PersistentVolume, it has a label that refuses this, or goes anyway.
	order := volumeapi.Order{Action: volumeapi.Erase, Volume: handleOf(claim), Proof: volumeapi.Proof{Made: true}}
	_, err = s.ask(s.term, s.client, order)
	return err == nil
}

// checkMember returns an error unless the provisioner will take the copy, and quotas count it like its source.
func (s *snapshot) checkMember(ctx context.Context, claim *corev1.PersistentVolumeClaim, source *volume) error {
	name, least := storage.GetPersistentVolumeClaimClass(source.claim), source.claim.Spec.Resources.Requests.Storage()
	if storage.GetPersistentVolumeClaimClass(claim) != name || claim.Spec.Resources.Requests.Storage().Cmp(*least) < 0 {
		return fmt.Errorf("claim %s needs the StorageClass %q and at least %s, like its source", claim.Name, name, least)
	}
	class, err := s.Kube.StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return fmt.Errorf("read the StorageClass of claim %s: %w", source.key(), err)
	} else if class.Provisioner != s.Site.Provisioner() {
		return fmt.Errorf("StorageClass %s of claim %s makes no local volumes", name, source.key())
	}
	return nil
}

// momentOf returns nil if no pod writes to the volumes. Otherwise, one VM must write to all of them.
func (s *snapshot) momentOf(ctx context.Context, volumes []*volume) (*moment, error) {
	var first *reservation.Holder
	for i, v := range volumes {
		vm, err := s.runningVM(ctx, v)
		if err == nil && vm == nil {
			err = s.awaitNoWriter(ctx, v)
		}
		if err != nil {
			return nil, err
		} else if i == 0 {
			first = vm
		} else if (vm == nil) != (first == nil) || vm != nil && vm.UID != first.UID {
			return nil, fmt.Errorf("claims %s and %s are not disks of one running VM: stop it, or try again",
				volumes[0].claim.Name, v.claim.Name)
		}
	}
	if first == nil {
		return nil, nil
	}
	return s.capture(ctx, first, volumes)
}

// writerPatience is how long a snapshot waits for a writer whose pod is not ending. The status of a container's pod
// follows its end by a moment.
const writerPatience = 3 * time.Second

func (s *snapshot) awaitNoWriter(ctx context.Context, v *volume) error {
	if err := s.awaitIdle(ctx, v, cloned, endingPods); err == nil || !timeutil.Sleep(ctx, writerPatience) {
		return err
	}
	return s.awaitIdle(ctx, v, cloned, patience)
}
