// Package kubelet compares a virtual node with a real kubelet and containerd in the same cluster.
package kubelet
