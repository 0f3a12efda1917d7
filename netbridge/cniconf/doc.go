// Package cniconf writes the CNI configuration file of the pod network. Nomad allocations join this network with
// network { mode = "cni/netbridge" }. The network uses the standard bridge plugin and the plugin netbridge-ipam.
//
// Nomad detects a new file only at startup or on SIGHUP. After that, Nomad reads the file again for each allocation.
//
// Do not delete the file to block new pods: Nomad would still place pods on the client until Nomad restarts. Call
// Store.Fence of package ipam instead.
package cniconf
