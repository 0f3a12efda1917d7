package install

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"slices"

	"github.com/hashicorp/nomad/api"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

const (
	// The name of the Secret with Nomad's credentials, and the directory where the chart mounts it.
	secretName = Name + "-nomad"
	secretDir  = "/etc/nomad-kubelet/nomad/"
	// The keys of the Secret.
	tokenKey, caKey, certKey, keyKey = "token", "ca.crt", "tls.crt", "tls.key"
)

// readValues returns the configuration in the chart's values file. It fails if the Nomad address or region in the file
// differs from the environment variables NOMAD_ADDR and NOMAD_REGION.
func (c *Clusters) readValues(path string) (*config.Config, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("%w: set --values, or restore the file with: helm get values -o yaml", err)
	}
	cfg, err := parseValues(path, data)
	if env := api.DefaultConfig(); err == nil && (cfg.Nomad.Address != env.Address || cfg.Nomad.Region != env.Region) {
		err = fmt.Errorf("%s is for another Nomad: set NOMAD_ADDR=%s NOMAD_REGION=%s",
			path, cfg.Nomad.Address, cfg.Nomad.Region)
	}
	return cfg, err
}

func parseValues(path string, data []byte) (*config.Config, error) {
	var values struct{ Config json.RawMessage }
	cfg := &config.Config{}
	err := yaml.Unmarshal(data, &values)
	if err == nil {
		err = config.Decode(values.Config, cfg)
	}
	if err == nil && cfg.Nomad.Address == "" {
		err = errors.New("nomad.address is missing: set it, or name another file with --values")
	}
	if err == nil {
		cfg.Complete()
		err = cfg.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("%s: config: %w", path, err)
	}
	return cfg, nil
}

// planValues reads the values file. If the file is missing and the chart is not installed, it plans to create the file
// from Nomad's environment variables.
func (c *Clusters) planValues(ctx context.Context, p *Plan, path string) (*config.Config, error) {
	installed, err := c.deployment(ctx)
	if err != nil {
		return nil, err
	}
	if cfg, err := c.readValues(path); installed != nil || !errors.Is(err, fs.ErrNotExist) {
		return cfg, err
	}
	env := api.DefaultConfig()
	if !isRemote(env.Address) {
		return nil, fmt.Errorf("pods in Kubernetes cannot reach %s: set NOMAD_ADDR to a network address", env.Address)
	}
	if env.TLSConfig.Insecure || env.TLSConfig.CAPath != "" {
		return nil, errors.New("NOMAD_SKIP_VERIFY and NOMAD_CAPATH are not supported: set NOMAD_CACERT instead")
	}
	nomad := config.Nomad{
		Address: env.Address, Region: env.Region, TLSServerName: env.TLSConfig.TLSServerName, TokenFile: secretDir + tokenKey,
	}
	if env.TLSConfig.CACert != "" {
		nomad.CAFile = secretDir + caKey
	}
	if env.TLSConfig.ClientCert != "" {
		nomad.CertFile, nomad.KeyFile = secretDir+certKey, secretDir+keyKey
	}
	data, err := yaml.Marshal(map[string]any{"config": map[string]any{
		"nomad": nomad,
		"virtualNodes": []map[string]string{
			{"name": config.DefaultVirtualNode, "nodePool": config.DefaultNodePool, "namespace": "kubernetes"},
		},
	}})
	if err != nil {
		return nil, err
	}
	data = append([]byte("# Values for the Helm chart. docs/configuration.md describes the keys of config.\n"), data...)
	p.writeFile(path, data, 0o644, "It has the values for the Helm chart. You can edit it: later runs only read it.")
	return parseValues(path, data)
}

// podNamespaces returns the Nomad namespaces in which pods run.
func podNamespaces(cfg *config.Config) (names []string) {
	for _, n := range cfg.VirtualNodes {
		names = append(names, n.Namespace)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// isRemote reports whether address is a URL that other machines could reach.
func isRemote(address string) bool {
	u, err := url.Parse(address)
	return err == nil && u.Host != "" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}
