// Package cniconf writes the CNI configuration file of the pod network. Nomad allocations join this network with
// network { mode = "cni/netbridge" }. The network uses the standard bridge plugin and the plugin netbridge-ipam.
//
// After the file is first created, Nomad needs a restart or SIGHUP to find it. Later changes need neither, because
// Nomad reads the file again for each allocation.
//
// Do not delete the file to block new pods: Nomad would still place pods on the client until Nomad restarts. Call
// Store.Fence of package ipam instead.
package cniconf
