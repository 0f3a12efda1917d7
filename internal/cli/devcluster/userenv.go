package devcluster

import (
	"os"
	"strings"
)

// UserEnv returns an environment in which kubectl, nomad and helm connect to the cluster.
func (c *Cluster) UserEnv() []string {
	env := append(cleanEnv(),
		"KUBECONFIG="+c.KubeconfigFile(), "NOMAD_ADDR="+c.NomadAddress(), "NOMAD_CLI_SHOW_HINTS=false")
	if token, err := os.ReadFile(c.ManagementTokenFile()); err == nil {
		env = append(env, "NOMAD_TOKEN="+strings.TrimSpace(string(token)))
	}
	return env
}
