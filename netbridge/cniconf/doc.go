// Package cniconf writes the CNI configuration file of the pod network. Nomad allocations join this network with
// network { mode = "cni/netbridge" }. The network uses the standard bridge plugin and the plugin netbridge-ipam.
//
// Nomad reads the file again for each allocation. But Nomad detects a new network only when it starts or receives
// SIGHUP, and it forgets a network only when it restarts. So the agent writes the file as soon as the node has an
// address block, and leaves the file in place. To stop new pods from getting addresses, the agent calls Store.Fence of
// package ipam.
package cniconf
