package volumeops

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/wait"
	storage "k8s.io/component-helpers/storage/volume"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumesize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// An adoption never copies or deletes data. For a claim without a PersistentVolume, it is one write. For others, it is
// a [move] without a copy, so a leader ends it whatever fails.

func (c *session) adopt(ctx context.Context) (r volumeapi.Result, err error) {
	if len(c.Claims) != 1 && (c.Volume != "" || c.Replace) {
		return r, errors.New("--volume and --replace need the name of one claim")
	}
	unfinished := c.awaitEarlier(ctx)
	// The claims of all namespaces, because the data can be that of another one.
	now, err := c.compare(ctx, "")
	if err != nil {
		return r, errors.Join(err, unfinished)
	}
	c.warnSilent(now.survey)
	restored, err := c.adoptRestored(ctx, now)
	if err == nil && c.Apply && len(restored) > 0 {
		now, err = c.compare(ctx, "")
	}
	if err != nil {
		return r, errors.Join(err, unfinished)
	}
	steps, err := c.planAdoptions(ctx, now, restored)
	if err != nil || len(steps) == 0 {
		return r, errors.Join(err, unfinished)
	}
	for _, a := range steps {
		shown := &volumeapi.Adoption{Namespace: a.claim.Namespace, Claim: a.claim.Name, Actions: a.actions}
		if a.obstacle != nil {
			shown.Problem, err = a.obstacle.Error(), cmp.Or(err, fmt.Errorf("nothing was adopted: %w", a.obstacle))
		}
		c.tell(volumeapi.Message{Adoption: shown})
	}
	for i := 0; c.Apply && err == nil && i < len(steps); i++ {
		err = c.applyAdoption(ctx, steps[i])
	}
	return r, err
}

func (c *session) applyAdoption(ctx context.Context, a *adoption) error {
	on, _ := c.Clients.Client(a.data.Client)
	// No claim has this name. It keeps two claims from adopting the same data.
	free, err := c.begin(types.NamespacedName{Name: on.ID + "/" + a.data.Volume}, adopted, true)
	if err != nil {
		return fmt.Errorf("another command is adopting volume %s", a.data.Volume)
	}
	defer free()
	release, err := c.Scaler.Protect(ctx, on.ID)
	if err != nil {
		return fmt.Errorf("client %s: %w", on.Name, err)
	}
	defer release()
	if err := c.awaitUnused(ctx, a); err != nil {
		return err
	}
	if a.pv == nil {
		err = c.createVolume(ctx, a, on)
	} else {
		err = c.replaceVolume(ctx, a, on)
	}
	if err == nil && (c.Volume != "" || !c.givenAway(a.claim, a.data.Label)) {
		err = c.takeOver(ctx, a)
	}
	if err == nil {
		c.reportAdoption(a.claim, a.data.Place())
	}
	return err
}

// takeOver makes the new PersistentVolume of an adoption the owner of the data.
func (c *session) takeOver(ctx context.Context, a *adoption) error {
	name := cmp.Or(a.claim.Spec.VolumeName, ownHandle(a.claim))
	pv, err := c.Kube.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	return c.setLabel(ctx, pv)
}

func (c *session) reportAdoption(claim *corev1.PersistentVolumeClaim, at localpv.Place) {
	c.note("Claim %s has volume %s on %s.", keyOf(claim), at.Volume, c.clientName(at.Client))
	c.Recorder.Eventf(claim, corev1.EventTypeNormal, "VolumeAdopted", "%s has bound the claim to volume %s on %s",
		c.user.Name(), at.Volume, c.clientName(at.Client))
}

// userOf tells what uses the data of an adoption, or returns "". That is a pod which Kubernetes has forgotten.
func (c *session) userOf(ctx context.Context, a *adoption) (string, error) {
	order := volumeapi.Order{
		Action: volumeapi.Inspect, Namespace: a.claim.Namespace, Volume: a.data.Volume, Brief: true, Probe: true,
	}
	// The pods of a claim keep their volume when its PersistentVolume is deleted by force.
	for _, user := range c.users(a.volume) {
		order.Probe = order.Probe && !(a.pv == nil && user.Client == a.data.Client && a.owns(a.data))
	}
	r, err := c.ask(ctx, a.data.Client, order)
	switch {
	case err == nil && !r.Exists:
		err = fmt.Errorf("volume %s has just disappeared", a.data.Volume)
	case r.Move != "" && !c.moving(a.data.Place()): // the lock of a forgotten move; see awaitUnused
		return "", err
	}
	return r.User, err
}

func (c *session) awaitUnused(ctx context.Context, a *adoption) error {
	if a.data.Move != "" { // the plan has seen that this move has no record
		unlock := volumeapi.Order{Action: volumeapi.Keep, Volume: a.data.Volume, Move: a.data.Move}
		if _, err := c.ask(ctx, a.data.Client, unlock); err != nil {
			return err
		}
	}
	for begin, said := time.Now(), ""; ; timeutil.Sleep(ctx, time.Second) {
		switch user, err := c.userOf(ctx, a); {
		case err != nil || user == "":
			return err
		case time.Since(begin) > c.Timeout:
			return fmt.Errorf("after %s, %s: stop its job in Nomad, or its container on client %s",
				c.Timeout, user, c.clientName(a.data.Client))
		case user != said:
			said = user
			c.note("Waiting: %s.", user)
		}
	}
}

// checkUnchanged returns an error unless the plan of an adoption still holds.
func (c *session) checkUnchanged(ctx context.Context, a *adoption) error {
	moving := c.moving(a.data.Place()) // first, because a move ends after its PersistentVolume has appeared
	in, err := c.inventory(ctx, a.claim.Namespace)
	if err != nil {
		return err
	}
	same := func(v *volume) bool {
		return v.claim.UID == a.claim.UID && (v.pv == nil) == (a.pv == nil) &&
			(v.pv == nil || v.pv.UID == a.pv.UID && !c.isMoving(v.pv))
	}
	taken := func(pv corev1.PersistentVolume) bool { return localpv.PlaceOf(&pv) == a.data.Place() }
	if moving || slices.ContainsFunc(in.pvs, taken) || !slices.ContainsFunc(slices.Concat(in.volumes, in.bare), same) {
		return fmt.Errorf("claim %s or the volume has changed since the plan: try again", a.key())
	}
	return nil
}

// source returns the source for the claim's PersistentVolume.
func (a *adoption) source() *corev1.CSIPersistentVolumeSource {
	source := &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverHostVolume}
	attributes := map[string]string{}
	if a.pv != nil {
		source = a.pv.Spec.CSI.DeepCopy()
		maps.Copy(attributes, source.VolumeAttributes)
	}
	if source.VolumeHandle != a.data.Volume {
		localpv.RestoreAttributes(attributes, a.data.Label)
	}
	if delete(attributes, volumesize.Attribute); a.data.Size > 0 {
		attributes[volumesize.Attribute] = "true"
	}
	attributes[translate.AttributeClient] = a.data.Client
	source.VolumeHandle, source.VolumeAttributes = a.data.Volume, attributes
	return source
}

func (c *session) createVolume(ctx context.Context, a *adoption, on client) error {
	if err := c.checkUnchanged(ctx, a); err != nil {
		return err
	}
	size := *a.claim.Spec.Resources.Requests.Storage()
	if a.data.Size > 0 {
		size = *resource.NewQuantity(a.data.Size, resource.BinarySI)
	}
	_, err := c.Kube.CoreV1().PersistentVolumes().Create(ctx, &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{
			// The provisioner would use the same name, so only one of us succeeds.
			Name: cmp.Or(a.claim.Spec.VolumeName, ownHandle(a.claim)), Labels: c.Site.Labels(),
			Annotations: map[string]string{storage.AnnDynamicallyProvisioned: c.Site.Provisioner()},
		},
		Spec: corev1.PersistentVolumeSpec{
			AccessModes: a.claim.Spec.AccessModes, VolumeMode: new(corev1.PersistentVolumeFilesystem),
			Capacity:                      corev1.ResourceList{corev1.ResourceStorage: size},
			StorageClassName:              storage.GetPersistentVolumeClaimClass(a.claim),
			PersistentVolumeReclaimPolicy: a.reclaimPolicy(),
			ClaimRef: &corev1.ObjectReference{
				APIVersion: "v1", Kind: "PersistentVolumeClaim",
				Namespace: a.claim.Namespace, Name: a.claim.Name, UID: a.claim.UID,
			},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: a.source()},
			NodeAffinity:           localpv.Affinity(on.ID, c.pools(on)),
		},
	}, metav1.CreateOptions{})
	if err != nil {
		return err
	}
	bound := func(ctx context.Context) (bool, error) {
		claim, err := c.getClaim(ctx, a.key())
		return err == nil && claim.Status.Phase == corev1.ClaimBound, nil
	}
	if a.claim.Spec.VolumeName != "" {
		c.awaitBound(a.key())
	}
	if wait.PollUntilContextTimeout(ctx, 100*time.Millisecond, patience, true, bound) != nil {
		return fmt.Errorf("the PersistentVolume exists, but Kubernetes has not bound it yet: "+
			"see kubectl describe pvc -n %s %s", a.claim.Namespace, a.claim.Name)
	}
	return nil
}

func (c *session) replaceVolume(ctx context.Context, a *adoption, on client) error {
	volumes := []*volume{a.volume}
	m := newMove(&step{volumes: volumes, to: on}, c.pools(on), false)
	m.Adopted = a.source()
	end, err := c.begin(a.key(), adopted, false)
	if err != nil {
		return err
	}
	if err := c.checkUnchanged(ctx, a); err != nil {
		end()
		return err
	}
	if err = c.hold(ctx, m, volumes); err == nil {
		_, err = c.decide(m, committed)
	}
	end() // from then on, the annotation holds the pods back
	return c.awaitEnd(ctx, m, err)
}
