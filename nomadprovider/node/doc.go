// Package node maintains the Kubernetes Node of each virtual node, based on the Nomad clients of a node pool.
//
// [Node] registers one Node, renews its lease, and updates its capacity, labels, taints and conditions. It recreates
// the Node if somebody deletes it. It never takes over the Node of another kubelet, and it does not change taints and
// conditions that others set.
//
// The condition nomad-kubelet.io/NomadReachable changes as soon as Nomad's health changes. Ready becomes False only
// after the configured delay UnreachableAfter. The delay protects the pods: they keep running while Nomad's servers are
// unreachable, but Kubernetes would evict them from a NotReady node.
//
// The Node's capacity is the sum of the ready and eligible clients of the pool.
//
// Nomad measures CPU in MHz, and Kubernetes in cores. The conversion factor is the speed of the pool's fastest core: if
// that core has 3000 MHz, "cpu: 1" means 3000 MHz. The Node's capacity and the pods' CPU requests use the same factor,
// so Kubernetes never schedules more MHz than the pool has.
package node
