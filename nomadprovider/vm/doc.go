// Package vm adapts the Nomad task of a VM to the agent: its record, its console, the pod's files and the exit code.
// The packages below internal/client/machine own the running qemu.
package vm
