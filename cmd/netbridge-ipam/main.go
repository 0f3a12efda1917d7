// Command netbridge-ipam is the CNI IPAM plugin for pods on Nomad. It is a separate program because
// it starts for every pod, and a small program starts faster.
package main

import (
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
)

// version is set by the linker.
var version = "0.0.0-dev"

func main() { ipam.Main("netbridge-ipam " + versions.Own(version)) }
