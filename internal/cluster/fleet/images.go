package fleet

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podimages"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// clientImages is what a client has reported.
type clientImages struct {
	bytes  map[imageapi.Key]int64
	onNode []corev1.ContainerImage
}

// ObserveImages records the images of a client.
func (f *Fleet) ObserveImages(client string, all imageapi.Inventory) {
	images := clientImages{map[imageapi.Key]int64{}, podimages.ForNode(all)}
	for _, image := range all {
		for _, key := range image.Keys {
			images.bytes[key] = image.Bytes
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.images[client] = images
}

// NodeImages returns status.images for the Node of a client. The caller must not change it.
func (f *Fleet) NodeImages(client string) (_ []corev1.ContainerImage, reported bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	images, reported := f.images[client]
	return images.onNode, reported
}

// weighImagesLocked sets [candidate.cached]. An image has one size on all clients, although their stores count it
// differently. One that a client was asked for counts as half.
func (f *Fleet) weighImagesLocked(pod *corev1.Pod, open []candidate, n *translate.NodeProfile) {
	requests := RequestsOf(pod)
	for _, image := range podimages.Of(pod) {
		size, anywhere, asked := int64(2), false, f.askedForLocked(image.Key)
		for _, c := range open {
			bytes, has := f.images[c.ID].bytes[image.Key]
			size, anywhere = max(size, bytes), anywhere || has
		}
		for i := range open {
			c := &open[i]
			reported := f.images[c.ID].bytes
			switch _, has := reported[image.Key]; {
			case !c.hasRoom(requests, n):
			case has || reported == nil && anywhere: // an older agent must not lose its pods to the others
				c.cached += size
			case asked[c.ID]:
				c.cached += size / 2
			}
		}
	}
}

// hasRoom reports whether the client's pods leave room for one more. Only Nomad knows of other jobs.
func (c *candidate) hasRoom(more Requests, n *translate.NodeProfile) bool {
	sum, all := c.requests.Plus(more), Allocatable(c.ClientInfo, n)
	return sum.MilliCPU <= all.Cpu().MilliValue() && sum.Memory <= all.Memory().Value()
}
