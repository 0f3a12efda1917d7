// Package consul contains the Consul policies of netbridge.
package consul

import _ "embed"

// The policies that the command nomad-setup writes to Consul.
var (
	//go:embed netbridge-agent.hcl
	Agent string
	//go:embed netbridge-controller.hcl
	Controller string
)
