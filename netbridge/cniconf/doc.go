// Package cniconf writes the CNI configuration file of the pod network. Nomad allocations join this network with
// network { mode = "cni/netbridge" }. The network uses the standard bridge plugin and the plugin netbridge-ipam.
//
// Nomad reads the file for each allocation. But it detects a new network only at its start or on SIGHUP. It offers a
// deleted network until it restarts. So the agent writes the file early, and never deletes it. To stop new pods from
// getting addresses, the agent uses Store.Fence of package ipam instead.
package cniconf
