// Package shipped names the project's own programs, and says which of them go where.
package shipped

// The file names of the programs. Each has a directory in cmd.
const (
	Main      = "nomad-kubelet"
	Agent     = "nomad-kubelet-agent"
	Runtime   = "nomad-kubelet-runtime"
	Guest     = "nomad-kubelet-guest"
	Netbridge = "netbridge"
	IPAM      = "netbridge-ipam"
)

// ForPods returns the programs that run pods on a Nomad client. They find each other in their own directory.
func ForPods() []string { return []string{Agent, Guest, Runtime} }

// ForClient returns the programs that client-setup installs.
func ForClient() []string { return append(ForPods(), Netbridge, IPAM) }

// All returns the programs of a release for Linux.
func All() []string { return append([]string{Main}, ForClient()...) }
