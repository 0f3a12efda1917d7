package connect

import (
	"cmp"
	"fmt"
	"net/http"

	"github.com/hashicorp/consul/api"
	"github.com/hashicorp/go-cleanhttp"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// Consul returns a client for Consul. Empty settings in c come from Consul's environment variables. The client reloads
// the token and the certificates when their files change.
//
// Share one client in each process. Every client keeps its own pool of connections, and Consul accepts at most 200
// connections from one IP address.
func Consul(c config.Consul) (*api.Client, error) {
	cfg := api.DefaultConfig()
	cfg.Address = cmp.Or(c.Address, cfg.Address)
	cfg.TokenFile = cmp.Or(c.TokenFile, cfg.TokenFile)
	cfg.TLSConfig.CAFile = cmp.Or(c.CAFile, cfg.TLSConfig.CAFile)
	cfg.TLSConfig.CertFile = cmp.Or(c.CertFile, cfg.TLSConfig.CertFile)
	cfg.TLSConfig.KeyFile = cmp.Or(c.KeyFile, cfg.TLSConfig.KeyFile)
	ignoreEmpty(&cfg.TLSConfig.CAFile, &cfg.TLSConfig.CertFile, &cfg.TLSConfig.KeyFile)
	r := &reloader{
		files:  []string{cfg.TokenFile, cfg.TLSConfig.CAFile, cfg.TLSConfig.CertFile, cfg.TLSConfig.KeyFile},
		header: "X-Consul-Token",
		load: func() (transport *http.Transport, token string, err error) {
			transport = cleanhttp.DefaultPooledTransport()
			if transport.TLSClientConfig, err = api.SetupTLSConfig(&cfg.TLSConfig); err != nil {
				return nil, "", fmt.Errorf("TLS for Consul: %w", err)
			}
			token, err = readToken("consul.tokenFile", cfg.TokenFile)
			return transport, token, err
		},
	}
	if _, _, err := r.current(); err != nil {
		return nil, err
	}
	cfg.HttpClient = &http.Client{Transport: r}
	client, err := api.NewClient(cfg)
	if err != nil {
		return nil, fmt.Errorf("connect to Consul %s: %w", cfg.Address, err)
	}
	return client, nil
}
