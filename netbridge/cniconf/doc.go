// Package cniconf writes the CNI configuration file of the pod network. Nomad allocations join this network with
// network { mode = "cni/netbridge" }. The network uses the standard bridge plugin and the plugin netbridge-ipam.
//
// Nomad notices a new or deleted file only when it restarts or, for a new file, receives SIGHUP. So the agent writes
// the file early, and never deletes it. To stop new pods from getting addresses, the agent uses Store.Fence of package
// ipam instead.
package cniconf
