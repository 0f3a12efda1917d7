// Package consul contains the Consul policies of netbridge.
package consul

import _ "embed"

// These are the Consul ACL policies of netbridge. `nomad-kubelet nomad-setup` installs them.
var (
	//go:embed netbridge-agent.hcl
	Agent string
	//go:embed netbridge-controller.hcl
	Controller string
)
