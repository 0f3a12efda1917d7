package fleet

import (
	"maps"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podimages"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// forecast is the seat that a pod without a Node would get. It reserves nothing, and ends with the lease of its wish.
type forecast struct {
	seat
	images []podimages.Image
	until  time.Time
}

// Forecast is the result of [Fleet.Foresee].
type Forecast struct {
	Client nomadclients.ClientInfo
	Floors []imageapi.Floor
	// News is true if the pod had another client or none, and this one lacks an image.
	News bool
}

func (f *Fleet) expireForecastsLocked() {
	maps.DeleteFunc(f.forecasts, func(_ types.UID, c forecast) bool { return f.clock.Now().After(c.until) })
}

// Foresee returns the client that [Fleet.Steer] would choose among the allowed ones, if the other waiting pods of its
// namespace came first. The caller must ask it for the images, and repeat both within [imageapi.Lease].
func (f *Fleet) Foresee(
	pod *corev1.Pod, job *api.Job, n *translate.NodeProfile, images []podimages.Image, allowed func(client string) bool,
) (_ Forecast, ok bool) {
	members, requests := f.members(n), RequestsOf(pod)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.expireForecastsLocked()
	waiting := map[string][]seat{}
	for uid, other := range f.forecasts {
		if _, seated := f.seats.byPod[uid]; !seated && uid != pod.UID && other.pod.Namespace == pod.Namespace {
			waiting[other.client] = append(waiting[other.client], other.seat)
		}
	}
	counts := func(s seat) bool { return s.virtualNode == virtualNode(n) }
	open := slices.DeleteFunc(f.countWithLocked(pod, members, waiting, counts), func(c candidate) bool {
		_, short := f.lastShortage[c.ID]
		return short || f.floors[c.ID] == nil || f.images[c.ID].bytes == nil || full(c.pods, n) ||
			!c.hasRoom(requests, n) || !suits(c.ClientInfo, job) || !allowed(c.ID)
	})
	if len(open) == 0 {
		return Forecast{}, false
	}
	best := f.bestLocked(pod, open, n)
	news := f.forecasts[pod.UID].client != best.ID && slices.ContainsFunc(images, func(i podimages.Image) bool {
		_, has := f.images[best.ID].bytes[i.Key]
		return !has
	})
	f.forecasts[pod.UID] = forecast{newSeat(pod, best.ID, n), images, f.clock.Now().Add(imageapi.Lease)}
	return Forecast{best.ClientInfo, f.floors[best.ID], news}, true
}

// askedForLocked returns the clients that have a wish for an image.
func (f *Fleet) askedForLocked(key imageapi.Key) map[string]bool {
	f.expireForecastsLocked()
	clients := map[string]bool{}
	for _, c := range f.forecasts {
		if slices.ContainsFunc(c.images, func(i podimages.Image) bool { return i.Key == key }) {
			clients[c.client] = true
		}
	}
	return clients
}
