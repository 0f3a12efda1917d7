package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"github.com/spf13/cobra"
	"k8s.io/client-go/kubernetes"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/logging"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/tracing"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// runFlags override keys of the configuration file.
type runFlags struct {
	config, kubeconfig, nomadAddress, nomadTokenFile, node, nodePool, logLevel string
}

func newRunCommand() *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Register the virtual nodes and run their pods on Nomad",
		Long: `Register the virtual nodes of the configuration and run their pods on Nomad.

Without a configuration file, there is one virtual node, "nomad", for the node
pool "default".

The address and the token of Nomad come from the flags, the configuration, or
Nomad's environment variables, such as NOMAD_ADDR and NOMAD_TOKEN. The API server
comes from --kubeconfig, the configuration, KUBECONFIG, or the in-cluster service
account.`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return run(cmd, f)
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.config, "config", "", "configuration file")
	fl.StringVar(&f.kubeconfig, "kubeconfig", "", "kubeconfig of the cluster")
	fl.StringVar(&f.nomadAddress, "nomad-address", "", "address of Nomad's HTTP API")
	fl.StringVar(&f.nomadTokenFile, "nomad-token-file", "", "file with the Nomad ACL token")
	fl.StringVar(&f.node, "node-name", "", "name of the virtual node, if there is no configuration file")
	fl.StringVar(&f.nodePool, "node-pool", "", "Nomad node pool of the virtual node, if there is no configuration file")
	fl.StringVar(&f.logLevel, "log-level", "", "trace, debug, info, warn or error (default: info)")
	return cmd
}

func (f runFlags) load() (*config.Config, error) {
	cfg := &config.Config{}
	if f.config != "" {
		if f.node != "" || f.nodePool != "" {
			return nil, errors.New("--node-name and --node-pool do not work with --config: set virtualNodes in the file")
		}
		var err error
		if cfg, err = config.Load[config.Config](f.config); err != nil {
			return nil, err
		}
	} else if f.node != "" || f.nodePool != "" {
		name := f.node
		if name == "" {
			name = config.DefaultVirtualNode
		}
		cfg.VirtualNodes = []config.VirtualNode{{Name: name, NodePool: f.nodePool}}
	}
	cfg.Kubeconfig = cmp.Or(f.kubeconfig, cfg.Kubeconfig)
	cfg.Nomad.Address = cmp.Or(f.nomadAddress, cfg.Nomad.Address)
	cfg.Nomad.TokenFile = cmp.Or(f.nomadTokenFile, cfg.Nomad.TokenFile)
	cfg.LogLevel = cmp.Or(f.logLevel, cfg.LogLevel)
	cfg.Complete()
	return cfg, cfg.Validate()
}

func run(cmd *cobra.Command, f runFlags) error {
	cfg, err := f.load()
	if err != nil {
		return err
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(50) // most of the heap is caches, and by default Go reserves as much again
	}
	ctx := cmd.Context()
	log := logging.New(os.Stderr, cfg.LogLevel, cfg.LogFormat)
	log.Info("starting", "version", version)
	config.LogWarnings(log, append(config.FileWarnings(f.config), cfg.Warnings()...))
	stopTracing, err := tracing.Start(ctx, version, log)
	if err != nil {
		return err
	}
	defer stopTracing()
	rest, err := connect.Kubernetes(cfg.Kubeconfig, version)
	if err != nil {
		return err
	}
	kube, err := kubernetes.NewForConfig(rest)
	if err != nil {
		return fmt.Errorf("connect to the API server %s: %w", rest.Host, err)
	}
	if _, err := connect.Nomad(cfg.Nomad); err != nil { // a wrong file is an error, and no change to hold back
		return err
	}
	if cfg, err = safeConfig(ctx, kube, cfg, log); err != nil {
		return fmt.Errorf("API server %s: %w", rest.Host, err)
	}
	nomad, err := connect.Nomad(cfg.Nomad)
	if err != nil {
		return err
	}
	if err := checkNomad(ctx, nomad, cfg, log); err != nil {
		return err
	}
	p := &nomadprovider.Provider{
		Config: cfg, Kube: kube, Nomad: nomad, Cluster: cfg.Cluster, NodeIP: cfg.Kubelet.NodeIP, Version: version, Log: log,
	}
	if p.AsNode, err = connect.AsNodes(rest, cfg.VirtualNodes); err != nil {
		return err
	}
	if p.NodeIP = cmp.Or(p.NodeIP, os.Getenv(config.PodIPVariable)); p.NodeIP == "" {
		if p.NodeIP, err = firstAddress(); err != nil {
			return err
		}
	}
	return p.Run(ctx)
}

// safeConfig adds the cluster ID to a configuration, and takes back the changes that would harm pods or claims.
func safeConfig(ctx context.Context, kube kubernetes.Interface, cfg *config.Config, log hclog.Logger) (*config.Config, error) {
	if cfg.Cluster == "" {
		id, err := nomadprovider.ClusterID(ctx, kube, log)
		if err != nil {
			return nil, err
		}
		cfg.Cluster = cfg.Site.Cluster(id)
	}
	guard := configguard.Guard{Kube: kube, Connect: connect.Nomad, Installed: cfg}
	v, err := guard.Review(ctx, cfg)
	for ; err != nil && timeutil.Sleep(ctx, time.Second); v, err = guard.Review(ctx, cfg) {
		log.Warn("comparing the configuration with the applied one failed, retrying", "error", err)
	}
	for _, c := range v.Conflicts {
		log.Error("a change of the configuration is not applied", "key", c.Key, "change", c.Change, "harm", c.Effect(),
			"remedy", c.Remedy)
	}
	return v.Safe, err
}

// checkNomad returns an error if the token is wrong or Nomad is too old. If Nomad is unreachable,
// checkNomad logs the error and returns nil.
func checkNomad(ctx context.Context, nomad *api.Client, cfg *config.Config, log hclog.Logger) error {
	for _, vn := range cfg.VirtualNodes {
		_, _, err := nomad.Jobs().List((&api.QueryOptions{Namespace: vn.Namespace, PerPage: 1}).WithContext(ctx))
		if err == nil {
			continue
		} else if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if connect.Denied(err) {
			return fmt.Errorf("nomad at %s rejects the token for namespace %q (virtual node %q): "+
				"set NOMAD_TOKEN or nomad.tokenFile to a token with the policy deploy/nomad/policy.hcl: %w",
				nomad.Address(), vn.Namespace, vn.Name, err)
		}
		log.Error("Nomad is unreachable, and the virtual nodes are NotReady until it responds: "+
			"check NOMAD_ADDR or nomad.address", "address", nomad.Address(), "error", err)
		return nil
	}
	found, err := connect.NomadVersion(ctx, nomad)
	switch {
	case err != nil:
		log.Warn("reading the version of Nomad's servers failed", "error", err)
	case found != "" && translate.OlderNomad(found, translate.OldestNomad):
		return fmt.Errorf("nomad at %s has version %s: upgrade all servers and clients to %s or later",
			nomad.Address(), found, translate.OldestNomad)
	}
	return nil
}

// firstAddress returns this machine's first global unicast IPv4 address.
func firstAddress() (string, error) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return "", fmt.Errorf("list this machine's addresses: %w", err)
	}
	for _, a := range addrs {
		if n, ok := a.(*net.IPNet); ok && n.IP.IsGlobalUnicast() && n.IP.To4() != nil {
			return n.IP.String(), nil
		}
	}
	return "", errors.New("this machine has no global IPv4 address: set kubelet.nodeIP in the configuration")
}
