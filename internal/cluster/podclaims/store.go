package podclaims

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podview"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Each reservation is a Nomad Variable. Users can delete the pod, and Nomad garbage-collects the job of a lost client
// while its containers run. Neither happens to a Variable.

const (
	// holderItem is the key of the Variable's item with the [reservation.Holder].
	holderItem = "holder"
	// ledgerReaders is the number of Variables that a new leader reads at the same time.
	ledgerReaders = 8
	// loadTimeout limits one attempt to read all reservations.
	loadTimeout = time.Minute
)

// store writes the record of a reservation, unless it exists.
func (k *Keeper) store(ctx context.Context, h reservation.Holder) error {
	r := k.record(h.UID)
	if r.stored || len(h.Uses) == 0 {
		return nil
	}
	data, _ := json.Marshal(h) // has only plain fields
	v := &api.Variable{Namespace: r.namespace, Path: h.Path(k.Cluster), Items: api.VariableItems{holderItem: string(data)}}
	w := (&api.WriteOptions{Namespace: r.namespace}).WithContext(ctx)
	if _, _, err := k.Nomad.Variables().Update(v, w); err != nil {
		return fmt.Errorf("reserve the pod's claims in Variable %s: %w", v.Path, err)
	}
	k.update(h.UID, func(r *record) { r.stored = true })
	return nil
}

// erase deletes the record of a reservation. A write that has failed may have left one, too.
func (k *Keeper) erase(ctx context.Context, h reservation.Holder) error {
	if len(h.Uses) == 0 {
		return nil
	}
	w := (&api.WriteOptions{Namespace: k.record(h.UID).namespace}).WithContext(ctx)
	if _, err := k.Nomad.Variables().Delete(h.Path(k.Cluster), w); err != nil {
		return fmt.Errorf("release the pod's claims in Variable %s: %w", h.Path(k.Cluster), err)
	}
	return nil
}

// erased reports whether an operator has deleted the record of a reservation.
func (k *Keeper) erased(ctx context.Context, h reservation.Holder) (bool, error) {
	r := k.record(h.UID)
	if !r.stored {
		return false, nil
	}
	_, exists, err := k.readHolder(ctx, r.namespace, h.Path(k.Cluster))
	return !exists && err == nil, err
}

func (k *Keeper) readHolder(ctx context.Context, namespace, path string) (reservation.Holder, bool, error) {
	var h reservation.Holder
	var v api.Variable
	// Variables().Peek would take a denied request for a missing Variable.
	_, err := k.Nomad.Raw().Query("/v1/var/"+path, &v, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
	switch {
	case connect.NotFound(err):
		return h, false, nil
	case err != nil:
		return h, false, fmt.Errorf("read Variable %s: %w", path, err)
	case json.Unmarshal([]byte(v.Items[holderItem]), &h) != nil || h.Path(k.Cluster) != path || h.Allocation == "":
		return h, false, fmt.Errorf("a reservation is damaged: if its pod has ended, run: nomad var purge -namespace=%s %s",
			namespace, path)
	}
	return h, true, nil
}

// Existing describes the jobs from before this leader.
type Existing struct {
	// UIDs returns the UIDs of their pods.
	UIDs func() []types.UID
	// Lost returns the pods that have lost their job, each with the ID of its client, or "" if that is unknown.
	Lost func() map[*corev1.Pod]string
	// IsVM may guess, until Admit has read what the pod was admitted with.
	IsVM func(*corev1.Pod) bool
	// Address returns the address that a VM keeps, if any. It also needs Admit, unless the job is lost.
	Address func(*corev1.Pod) netip.Addr
	Admit   func(context.Context, *corev1.Pod, allocs.Job) error
}

func (e Existing) describe(pod *corev1.Pod) Pod {
	return Pod{Pod: pod, VM: e.IsVM(pod), Address: e.Address(pod), Fixed: pod.Annotations}
}

// Load finds the reservations from before this leader. Pods without claims do not wait for that.
func (k *Keeper) Load(ctx context.Context, jobs Existing) {
	for {
		attempt, cancel := context.WithTimeout(ctx, loadTimeout)
		holders, err := k.storedHolders(attempt)
		if err == nil {
			k.addInherited(holders)
			err = k.addUnrecorded(attempt, jobs, holders)
		}
		if cancel(); err == nil {
			for uid, h := range holders {
				holders[uid] = k.withWrites(h)
			}
			k.beginRollCall()
			k.Ledger.Load(slices.Collect(maps.Values(holders)))
			k.hearAll()
			for uid := range holders {
				k.Enqueue(uid)
			}
			return
		}
		if !timeutil.Sleep(ctx, retry) {
			return
		}
		k.Log.Error("reading reservations failed, pods with claims wait", "error", err)
	}
}

func (k *Keeper) storedHolders(ctx context.Context) (map[types.UID]reservation.Holder, error) {
	var variables []*api.VariableMetadata
	for _, namespace := range k.Namespaces {
		q := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
		list, _, err := k.Nomad.Variables().PrefixList(reservation.Prefix(k.Cluster), q)
		if err != nil {
			return nil, fmt.Errorf("list Variables below %s: %w", reservation.Prefix(k.Cluster), err)
		}
		variables = append(variables, list...)
	}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(ledgerReaders)
	holders := map[types.UID]reservation.Holder{}
	for _, v := range variables {
		group.Go(func() error {
			h, exists, err := k.readHolder(ctx, v.Namespace, v.Path)
			if exists {
				mu.Lock()
				defer mu.Unlock()
				holders[h.UID] = h
				k.place(h.UID, placed{namespace: v.Namespace, stored: true})
			}
			return err
		})
	}
	return holders, group.Wait()
}

// addInherited adds the reservations whose records Nomad has lost under this leader.
func (k *Keeper) addInherited(holders map[types.UID]reservation.Holder) {
	for _, h := range k.Ledger.Inherited {
		if _, known := holders[h.UID]; !known {
			holders[h.UID] = h
			k.place(h.UID, placed{namespace: cmp.Or(k.Entry(h.UID).Job.Namespace, k.Namespaces[0])})
		}
	}
}

// addUnrecorded adds the pods that may run, but have no record. An earlier release has made their jobs, or they have
// not started yet, or Nomad has lost its state.
func (k *Keeper) addUnrecorded(ctx context.Context, jobs Existing, holders map[types.UID]reservation.Holder) error {
	boundClaims := sync.OnceValues(func() (map[string]map[string]translate.Claim, error) { return k.listClaims(ctx) })
	for pod, client := range jobs.Lost() {
		if _, known := holders[pod.UID]; known || !reservation.HasClaims(pod) {
			continue
		}
		claims, err := boundClaims()
		if err != nil {
			return err
		}
		h, _ := reservationOf(jobs.describe(pod), claims[pod.Namespace])
		h.Client, h.Allocation = client, translate.AllocID(&pod.Status)
		holders[pod.UID] = h
		k.place(pod.UID, placed{namespace: k.Namespaces[0]})
	}
	for _, uid := range jobs.UIDs() {
		entry := k.Entry(uid)
		pod, left := k.Pod(uid), podview.Live(entry)
		startsAlone := pod != nil && !NeedsFiles(entry.Job, jobs.IsVM(pod))
		mayRun := len(left) > 0 || startsAlone && len(entry.Allocs) == 0
		if _, known := holders[uid]; known || !mayRun || pod != nil && !reservation.HasClaims(pod) {
			continue
		}
		var h reservation.Holder
		var err error
		if pod == nil {
			h, err = k.orphanHolder(ctx, uid, entry.Job)
		} else {
			claims, listErr := boundClaims()
			err = errors.Join(listErr, jobs.Admit(ctx, pod, entry.Job))
			h, _ = reservationOf(jobs.describe(pod), claims[pod.Namespace])
		}
		if err != nil {
			return err
		}
		if len(left) > 0 {
			if h.Client = left[0].NodeID; pod == nil || startsAlone || translate.AllocID(&pod.Status) != "" {
				h.Allocation = left[0].ID
			}
		}
		holders[uid] = h
		k.place(uid, placed{namespace: entry.Job.Namespace})
	}
	return nil
}

// orphanHolder returns what a job tells about the claims of its deleted pod.
func (k *Keeper) orphanHolder(ctx context.Context, uid types.UID, job allocs.Job) (reservation.Holder, error) {
	h := reservation.Holder{UID: uid, Incomplete: true}
	h.Namespace, h.Name, _ = strings.Cut(job.Name, "/")
	stored, _, err := k.Nomad.Jobs().Info(job.ID, (&api.QueryOptions{Namespace: job.Namespace}).WithContext(ctx))
	if err == nil {
		h.Uses = reservation.UsesOfJob(stored)
	} else if !connect.NotFound(err) {
		return h, fmt.Errorf("read job %s: %w", job.ID, err)
	}
	return h, nil
}

// listClaims returns all claims with their volumes, by namespace and name.
func (k *Keeper) listClaims(ctx context.Context) (map[string]map[string]translate.Claim, error) {
	claims, claimsErr := k.Kube.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	volumes, volumesErr := k.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err := errors.Join(claimsErr, volumesErr); err != nil {
		return nil, fmt.Errorf("list claims and volumes: %w", err)
	}
	specs, all := map[string]*corev1.PersistentVolumeSpec{}, map[string]map[string]translate.Claim{}
	for _, v := range volumes.Items {
		specs[v.Name] = &v.Spec
	}
	for _, c := range claims.Items {
		if all[c.Namespace] == nil {
			all[c.Namespace] = map[string]translate.Claim{}
		}
		all[c.Namespace][c.Name] = translate.Claim{AccessModes: c.Spec.AccessModes, Volume: specs[c.Spec.VolumeName]}
	}
	return all, nil
}
