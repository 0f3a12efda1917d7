package volumeops

import (
	"cmp"
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

// endingPods is how long an export or an import waits for pods that are being deleted.
const endingPods = 2 * time.Minute

// resting returns the volume of a claim on which a task has begun, unless a move still holds it.
func (s *Service) resting(ctx context.Context, key types.NamespacedName) (*volume, error) {
	v, err := s.volume(ctx, key)
	if err == nil && s.isMoving(v.pv) {
		return nil, fmt.Errorf("claim %s is being moved: try again later", key)
	}
	return v, err
}

// fill serves an import.
func (c *session) fill(ctx context.Context) (r volumeapi.Result, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	key := c.key(c.Claims[0])
	end, err := c.begin(key, imported, false)
	if err != nil {
		return r, err
	}
	defer end()
	if err := c.provide(ctx, key); err != nil {
		return r, err
	}
	v, err := c.resting(ctx, key)
	wanted, unknown := c.findClient(c.To)
	if err = cmp.Or(err, unknown); err != nil {
		return r, err
	} else if c.To != "" && wanted.ID != v.client() {
		return r, fmt.Errorf("claim %s has its volume on %s: remove --to, or move it", key, c.clientName(v.client()))
	}
	if err := c.checkOwner(ctx, v); err != nil {
		return r, err
	}
	if err := c.awaitIdle(ctx, v, imported, endingPods); err != nil {
		return r, err
	}
	if _, err := c.examine(ctx, v.client(), v, volumeapi.Keep); err != nil {
		return r, err
	}
	target, err := c.receiver(ctx, v.client(),
		volumeapi.Order{Namespace: key.Namespace, Volume: v.handle(), Import: true, Overwrite: c.Overwrite})
	if err != nil {
		return r, err
	}
	meter, stop := c.measure(v)
	defer stop()
	c.tell(volumeapi.Message{Ready: true})
	if _, r, err = relay(c.conn, target, meter); err == nil {
		c.Recorder.Eventf(v.claim, corev1.EventTypeNormal, "VolumeImported", "%s has imported an archive", c.user.Name())
	}
	return r, err
}
