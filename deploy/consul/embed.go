// Package consul contains the Consul policies of netbridge.
package consul

import _ "embed"

// The policies that nomad-setup writes.
var (
	//go:embed netbridge-agent.hcl
	Agent string
	//go:embed netbridge-controller.hcl
	Controller string
)
