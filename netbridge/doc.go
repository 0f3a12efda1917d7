// Package netbridge and its subpackages implement the pod network that spans a Kubernetes cluster and Nomad.
// An agent runs on every Nomad client and Kubernetes node. Consul stores which node owns which addresses. The
// kernel forwards the packets, so the network keeps working while the agent or Consul is down.
//
// netbridge does not depend on nomadprovider. The two interact only through Nomad (an allocation's
// network and address) and Consul.
package netbridge
