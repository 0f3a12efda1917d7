package controller

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/removal"
)

// Config is the configuration file of the command `netbridge controller`.
type Config struct {
	// Fabric is the name of the pod network. The agents must use the same name.
	Fabric     string               `json:"fabric,omitempty"`
	Consul     config.Consul        `json:"consul,omitempty"`
	Nomad      config.OptionalNomad `json:"nomad,omitempty"`
	Kubernetes config.Kubernetes    `json:"kubernetes,omitempty"`
	// LeaderElection configures the Lease that selects the leader.
	LeaderElection config.LeaderElection `json:"leaderElection,omitempty"`
	Collect        Collect               `json:"collect,omitempty"`
	Export         Export                `json:"export,omitempty"`
	Import         Import                `json:"import,omitempty"`
	// NomadImports lists for each Kubernetes namespace the Nomad namespaces whose services it may import.
	NomadImports map[string][]string `json:"nomadImports,omitempty"`
	// VMAddressesPerNamespace is the number of addresses that the VMs of one namespace can keep.
	VMAddressesPerNamespace *int `json:"vmAddressesPerNamespace,omitempty"`
	// Hold is how long the controller delays the cleanup of vanished nodes and services. The delay applies only if
	// Consul or the API server may have lost data, for example if most nodes vanish at once.
	Hold metav1.Duration `json:"hold,omitempty"`
	// Address is the listen address for /metrics, /healthz and /readyz.
	Address   string `json:"address,omitempty"`
	LogLevel  string `json:"logLevel,omitempty"`
	LogFormat string `json:"logFormat,omitempty"`
}

// Collect configures how the controller frees the addresses of removed nodes.
type Collect struct {
	Disabled bool `json:"disabled,omitempty"`
	// After is how long a deleted Node or Nomad client keeps its addresses, counted from its last heartbeat.
	After metav1.Duration `json:"after,omitempty"`
	// Interval is the time between two checks.
	Interval metav1.Duration `json:"interval,omitempty"`
}

// Export configures the export of Services to Consul.
type Export struct {
	Disabled bool `json:"disabled,omitempty"`
	// Node is the node in Consul's catalog on which the controller registers the exported instances. The default is
	// "k8s-" followed by [Config.Fabric].
	Node string `json:"node,omitempty"`
	// Names lists, for each namespace, additional service names that the namespace may use in Consul. "*" is a
	// wildcard. Names of the form NAME--NAMESPACE are always allowed, such as "web--shop" for the namespace "shop".
	Names map[string][]string `json:"names,omitempty"`
}

// Import configures the import of services from Consul and Nomad.
type Import struct {
	Disabled bool `json:"disabled,omitempty"`
}

// Complete sets empty fields to their defaults.
func (c *Config) Complete() {
	config.SetDefault(&c.Fabric, "default")
	config.SetDefault(&c.LeaderElection.Namespace, metav1.NamespaceSystem)
	config.SetDefault(&c.LeaderElection.Name, "netbridge-controller")
	config.SetDefault(&c.LeaderElection.LeaseDuration.Duration, 15*time.Second)
	config.SetDefault(&c.Collect.After.Duration, 24*time.Hour)
	config.SetDefault(&c.Collect.Interval.Duration, time.Minute)
	if !c.Kubernetes.HasRecords() {
		config.SetDefault(&c.Export.Node, "k8s-"+c.Fabric)
	}
	config.SetDefault(&c.Hold.Duration, removal.DefaultHold)
	config.SetDefault(&c.VMAddressesPerNamespace, new(32))
	config.SetDefault(&c.Address, ":9478")
	config.SetDefault(&c.LogLevel, "info")
	config.SetDefault(&c.LogFormat, "text")
}

// Validate checks the configuration. Each error starts with the key of the wrong setting.
func (c *Config) Validate() error {
	errs := []error{c.Kubernetes.CheckStore(c.Consul), nomadimport.Grants(c.NomadImports).Validate()}
	invalid := func(format string, args ...any) { errs = append(errs, fmt.Errorf(format, args...)) }
	if strings.ContainsAny(c.Fabric, "/ ") {
		invalid("fabric: %q must not contain slashes or spaces", c.Fabric)
	}
	if c.Kubernetes.HasRecords() && (c.Export.Node != "" || len(c.Export.Names) > 0) {
		invalid("export: it needs Consul, and kubernetes.recordsNamespace is set: remove one of them")
	}
	if len(c.NomadImports) > 0 && (c.Import.Disabled || c.Nomad.Disabled) {
		invalid("nomadImports: it has no effect with import.disabled or nomad.disabled: remove one of them")
	}
	if n := c.VMAddressesPerNamespace; n != nil && *n < 0 {
		invalid("vmAddressesPerNamespace: %d must not be negative", *n)
	}
	// The leader election derives its timeouts from the lease duration. A lease under 4 seconds would make them too
	// short.
	if d := c.LeaderElection.LeaseDuration.Duration; d < 4*time.Second {
		invalid("leaderElection.leaseDuration: %s must be at least 4s", d)
	}
	for key, d := range map[string]metav1.Duration{
		"collect.after": c.Collect.After, "collect.interval": c.Collect.Interval, "hold": c.Hold,
	} {
		if d.Duration < 0 {
			invalid("%s: %s must not be negative", key, d.Duration)
		}
	}
	if _, _, err := net.SplitHostPort(c.Address); err != nil {
		invalid("address: %v", err)
	}
	return errors.Join(errs...)
}
