package pods

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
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
)

// claimRecord is the progress of a reservation that has an allocation.
type claimRecord struct {
	namespace string // in Nomad
	stored    bool
	reported  bool // the Nomad client has reported the end of all tasks
	blocked   bool // the agent starts no container any more
	ended     bool
}

// storeClaims writes the record of a reservation, unless it exists.
func (c *Controller) storeClaims(ctx context.Context, h reservation.Holder) error {
	r := c.records.get(h.UID)
	if r.stored || len(h.Uses) == 0 {
		return nil
	}
	data, _ := json.Marshal(h) // has only plain fields
	v := &api.Variable{Namespace: r.namespace, Path: h.Path(c.Cluster), Items: api.VariableItems{holderItem: string(data)}}
	w := (&api.WriteOptions{Namespace: r.namespace}).WithContext(ctx)
	if _, _, err := c.Nomad.Variables().Update(v, w); err != nil {
		return fmt.Errorf("reserve the pod's claims in Variable %s: %w", v.Path, err)
	}
	c.records.update(h.UID, func(r *claimRecord) { r.stored = true })
	return nil
}

// deleteClaims deletes the record of a reservation. A write that has failed may have left one, too.
func (c *Controller) deleteClaims(ctx context.Context, h reservation.Holder) error {
	if len(h.Uses) == 0 {
		return nil
	}
	w := (&api.WriteOptions{Namespace: c.records.get(h.UID).namespace}).WithContext(ctx)
	if _, err := c.Nomad.Variables().Delete(h.Path(c.Cluster), w); err != nil {
		return fmt.Errorf("release the pod's claims in Variable %s: %w", h.Path(c.Cluster), err)
	}
	return nil
}

// claimsDeleted reports whether an operator has deleted the record of a reservation.
func (c *Controller) claimsDeleted(ctx context.Context, h reservation.Holder) (bool, error) {
	r := c.records.get(h.UID)
	if !r.stored {
		return false, nil
	}
	_, exists, err := c.readHolder(ctx, r.namespace, h.Path(c.Cluster))
	return !exists && err == nil, err
}

func (c *Controller) readHolder(ctx context.Context, namespace, path string) (reservation.Holder, bool, error) {
	var h reservation.Holder
	var v api.Variable
	// Variables().Peek would take a denied request for a missing Variable.
	_, err := c.Nomad.Raw().Query("/v1/var/"+path, &v, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
	switch {
	case connect.NotFound(err):
		return h, false, nil
	case err != nil:
		return h, false, fmt.Errorf("read Variable %s: %w", path, err)
	case json.Unmarshal([]byte(v.Items[holderItem]), &h) != nil || h.Path(c.Cluster) != path || h.Allocation == "":
		return h, false, fmt.Errorf("a reservation is damaged: if its pod has ended, run: nomad var purge -namespace=%s %s",
			namespace, path)
	}
	return h, true, nil
}

// awaitsLedger reports whether the pass of a pod must wait for [Controller.loadLedger], which then requeues the pod.
func (c *Controller) awaitsLedger(uid types.UID, pod *corev1.Pod) bool {
	if c.Ledger.Complete() || pod != nil && !reservation.HasClaims(pod) {
		return false
	}
	c.waitForClients(uid)
	if c.Ledger.Complete() {
		return false
	}
	c.backlog.keep(uid)
	return true
}

// loadLedger finds the reservations from before this leader. Pods without claims do not wait for that.
func (c *Controller) loadLedger(ctx context.Context) {
	for {
		attempt, cancel := context.WithTimeout(ctx, passTimeout)
		holders, err := c.storedHolders(attempt)
		if err == nil {
			err = c.addUnrecorded(attempt, holders)
		}
		if cancel(); err == nil {
			c.Ledger.Load(slices.Collect(maps.Values(holders)))
			for uid := range holders {
				c.enqueue(uid)
			}
			return
		}
		if !timeutil.Sleep(ctx, claimRetry) {
			return
		}
		c.Log.Error("reading reservations failed, pods with claims wait", "error", err)
	}
}

func (c *Controller) storedHolders(ctx context.Context) (map[types.UID]reservation.Holder, error) {
	var variables []*api.VariableMetadata
	for _, namespace := range c.namespaces {
		q := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
		list, _, err := c.Nomad.Variables().PrefixList(reservation.Prefix(c.Cluster), q)
		if err != nil {
			return nil, fmt.Errorf("list Variables below %s: %w", reservation.Prefix(c.Cluster), err)
		}
		variables = append(variables, list...)
	}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(ledgerReaders)
	holders := map[types.UID]reservation.Holder{}
	for _, v := range variables {
		group.Go(func() error {
			h, exists, err := c.readHolder(ctx, v.Namespace, v.Path)
			if exists {
				mu.Lock()
				defer mu.Unlock()
				holders[h.UID] = h
				c.records.swap(h.UID, claimRecord{namespace: v.Namespace, stored: true})
			}
			return err
		})
	}
	return holders, group.Wait()
}

// addUnrecorded adds the jobs that may run, but have no record. An earlier release has made them, or they have
// not started yet.
func (c *Controller) addUnrecorded(ctx context.Context, holders map[types.UID]reservation.Holder) error {
	boundClaims := sync.OnceValues(func() (map[string]map[string]translate.Claim, error) { return c.listClaims(ctx) })
	for _, uid := range c.jobs.UIDs() {
		entry, _ := c.jobs.Get(uid)
		pod, left := c.pod(uid), live(c.withConfirmedEnds(entry))
		startsAlone := pod != nil && !needsFiles(entry.Job, c.driver(pod) == translate.DriverQemu)
		mayRun := len(left) > 0 || startsAlone && len(entry.Allocs) == 0
		if _, known := holders[uid]; known || !mayRun || pod != nil && !reservation.HasClaims(pod) {
			continue
		}
		var h reservation.Holder
		var err error
		if pod == nil {
			h, err = c.orphanHolder(ctx, uid, entry.Job)
		} else {
			claims, listErr := boundClaims()
			err = errors.Join(listErr, c.loadRecord(ctx, pod, entry.Job))
			h, _ = reservation.OfPod(pod, c.driver(pod) == translate.DriverQemu, claims[pod.Namespace])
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
		c.records.swap(uid, claimRecord{namespace: entry.Job.Namespace})
	}
	return nil
}

// orphanHolder returns what a job tells about the claims of its deleted pod.
func (c *Controller) orphanHolder(ctx context.Context, uid types.UID, job allocs.Job) (reservation.Holder, error) {
	h := reservation.Holder{UID: uid, Incomplete: true}
	h.Namespace, h.Name, _ = strings.Cut(job.Name, "/")
	stored, _, err := c.Nomad.Jobs().Info(job.ID, (&api.QueryOptions{Namespace: job.Namespace}).WithContext(ctx))
	if err == nil {
		h.Uses = reservation.UsesOfJob(stored)
	} else if !connect.NotFound(err) {
		return h, fmt.Errorf("read job %s: %w", job.ID, err)
	}
	return h, nil
}

// listClaims returns all claims with their volumes, by namespace and name.
func (c *Controller) listClaims(ctx context.Context) (map[string]map[string]translate.Claim, error) {
	claims, claimsErr := c.Kube.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	volumes, volumesErr := c.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err := errors.Join(claimsErr, volumesErr); err != nil {
		return nil, fmt.Errorf("list claims and volumes: %w", err)
	}
	specs, all := map[string]*corev1.PersistentVolumeSpec{}, map[string]map[string]translate.Claim{}
	for _, v := range volumes.Items {
		specs[v.Name] = &v.Spec
	}
	for _, k := range claims.Items {
		if all[k.Namespace] == nil {
			all[k.Namespace] = map[string]translate.Claim{}
		}
		all[k.Namespace][k.Name] = translate.Claim{AccessModes: k.Spec.AccessModes, Volume: specs[k.Spec.VolumeName]}
	}
	return all, nil
}
