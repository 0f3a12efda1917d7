// Package agentversion says what the agent of each release can do.
package agentversion

import "strconv"

// A Version is that of an agent's protocol. The metadata of its Nomad client has it. 0 means that it is unknown.
type Version int

// Current is the version of this agent. A new feature raises it, unless it has been raised since the last release.
const Current = 9

// A Feature is the first version that can do something.
type Feature int

// The features. They are untyped, because released constants have their values.
const (
	Pods = 2 // an older agent gets none

	// The first release
	Deadlines = 3

	// The second release
	Inputs    = 4 // jobs of layout 2
	Disks     = 4 // reports of file systems
	ExitCodes = 4 // takes those that it has missed

	// The third release
	Mounts         = 5 // of shared volumes
	RestartInPlace = 5
	SizedVolumes   = 5
	ClaimUsage     = 5
	ImageRemoval   = 5

	// The fourth release
	SecondMachine = 6 // VMs of the second definition
	Strays        = 6 // kills containers that Nomad has given up
	Reservations  = 6 // keeps those of claims

	// The fifth release
	KeptAddress = 7 // gives a guest the address that its VM keeps
	PodKernels  = 7 // has the keeper
	Namespaces  = 7 // jobs of layout 3

	// The sixth release
	KernelFirewall = 8 // iptables-legacy works in a sandbox and in a VM pod
	Resolver       = 8 // the runtime writes resolv.conf
	ThirdMachine   = 8 // VMs of the third definition
	VMCommand      = 8 // uploads, LANs, and a suspend on request

	// The seventh release
	Fence     = 9 // keeps untrusted pods from their client
	LocalLogs = 9 // reads the files of Docker's log driver "local", and copies them for log agents
	KeptLogs  = 9 // keeps the logs of a pod after its allocation

	AddedResolver = 9 // the runtime adds a pod's DNS settings to those of the client
)

// Parse reads the value in a client's metadata.
func Parse(text string) Version {
	n, _ := strconv.Atoi(text) // 0 if there is no agent
	return Version(n)
}

// Has reports whether the agent is known to have a feature.
func (v Version) Has(f Feature) bool { return v >= Version(f) }

// Lacks reports whether the agent is known to be too old for a feature.
func (v Version) Lacks(f Feature) bool { return v > 0 && !v.Has(f) }
