package devcluster

import (
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
)

// UserEnv returns an environment in which kubectl, nomad and helm connect to the cluster.
func (c *Cluster) UserEnv() []string {
	env := append(cleanEnv(),
		"KUBECONFIG="+c.KubeconfigFile(), "NOMAD_ADDR="+c.NomadAddress(), "NOMAD_CLI_SHOW_HINTS=false")
	if token, err := textfile.Read(c.ManagementTokenFile()); err == nil {
		env = append(env, "NOMAD_TOKEN="+strings.TrimSpace(string(token)))
	}
	return env
}
