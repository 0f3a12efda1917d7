// Package nomad contains the Nomad settings, policies and jobs for nomad-kubelet. The
// development cluster uses some of them.
package nomad

import _ "embed"

// The files that the setup commands and the development cluster use.
var (
	//go:embed client.hcl
	Client string
	//go:embed server.hcl
	Server string
	//go:embed policy.hcl
	Policy string
	//go:embed other-jobs.hcl
	OtherJobsPolicy string
	//go:embed agent.nomad.hcl
	Agent string
	//go:embed netbridge-agent.hcl
	NetbridgeAgent string
	//go:embed netbridge-controller.hcl
	NetbridgeController string
	//go:embed netbridge.nomad.hcl
	Netbridge string
	//go:embed kube-proxy.nomad.hcl
	KubeProxy string
)
