// Package cniconf writes the CNI configuration file of the pod network. Nomad allocations join this network with
// network { mode = "cni/netbridge" }. The network uses the standard bridge plugin and the plugin netbridge-ipam.
//
// Nomad reads the file for each allocation, but rarely updates its list of networks:
//   - Nomad adds a network only at startup or on SIGHUP. So the netbridge agent writes the file early.
//   - Nomad removes a network only at a restart. So deleting the file would not keep new pods away. The netbridge agent
//     leaves the file in place, and calls Store.Fence of package ipam to stop assigning addresses.
package cniconf
