package main

import (
	"fmt"

	"github.com/hashicorp/consul/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

// connectConsul returns a client for Consul. Consul's environment variables provide the settings that c leaves empty.
// Create only one client in each process, because Consul allows 200 connections from one address.
func connectConsul(c config.Consul) (*api.Client, error) {
	cfg := api.DefaultConfig()
	for _, s := range []struct {
		field *string
		value string
	}{
		{&cfg.Address, c.Address}, {&cfg.TokenFile, c.TokenFile}, {&cfg.TLSConfig.CAFile, c.CAFile},
		{&cfg.TLSConfig.CertFile, c.CertFile}, {&cfg.TLSConfig.KeyFile, c.KeyFile},
	} {
		if s.value != "" {
			*s.field = s.value
		}
	}
	client, err := api.NewClient(cfg)
	if err != nil {
		return nil, fmt.Errorf("connect to Consul %s: %w", cfg.Address, err)
	}
	return client, nil
}
