// Package podimages connects the images in the objects of Kubernetes with those that a client reports.
package podimages

import (
	"slices"

	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Image is one that a pod needs.
type Image struct {
	imageapi.Source
	Key    imageapi.Key
	Policy corev1.PullPolicy
}

// mostBytes leaves out a name that no server would accept.
const mostBytes = 8 << 10

// Of returns the first images of a pod that a client can fetch, in the order of their use.
func Of(pod *corev1.Pod) (all []Image) {
	add := func(name string, policy corev1.PullPolicy) {
		if name == "scratch" || len(name) > mostBytes || len(all) == imageapi.NamespaceImages {
			return
		}
		source := imageapi.Source{Name: name}
		if source.IsURL() {
			source.Checksum = pod.Annotations[translate.AnnotationImageChecksum]
		}
		if key := source.Key(); key != "" && !slices.ContainsFunc(all, func(i Image) bool { return i.Key == key }) {
			all = append(all, Image{source, key, policy})
		}
	}
	for _, c := range slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers) {
		add(c.Image, c.ImagePullPolicy)
	}
	for _, v := range pod.Spec.Volumes {
		if v.Image != nil {
			add(v.Image.Reference, v.Image.PullPolicy)
		}
	}
	return all
}

// onNode is the default of the kubelet's nodeStatusMaxImages.
const onNode = 50

// ForNode returns status.images for the Node of a client. It has no URLs: whoever knows one gets the cached image.
func ForNode(images imageapi.Inventory) (all []corev1.ContainerImage) {
	for _, image := range images {
		var names []string
		for _, key := range image.Keys {
			// kube-scheduler compares the names as the pod spells them.
			if ref, err := reference.ParseNamed(string(key)); err == nil {
				names = append(names, string(key), reference.FamiliarString(ref))
			}
		}
		if len(names) > 0 && len(all) < onNode {
			all = append(all, corev1.ContainerImage{Names: slices.Compact(names), SizeBytes: image.Bytes})
		}
	}
	return all
}
