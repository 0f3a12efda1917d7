package devcluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/textfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
)

// nomadAgent describes one `nomad agent` process.
type nomadAgent struct {
	// component is the name of the component: [Nomad], [NomadClient], [Machine.Nomad] or one of [Cluster.Servers].
	component string
	// server is true if the agent runs as a Nomad server.
	// client is true if it runs as a Nomad client. Both can be true.
	server, client bool
	dataDir        string
	http           int // port of the HTTP API
	// machine is where the agent runs. It is nil for this machine.
	machine *Machine
	// index is the position of a server in [Cluster.Servers].
	index int
}

// agents returns the Nomad agents on this machine, in the order in which they start. With [Options.Clients], there are
// only servers. With [Options.SplitNomad], there is a server and a client. Otherwise, one agent has both roles.
func (c *Cluster) agents() []nomadAgent {
	if !c.ownNomad() {
		return nil
	}
	serverDir := filepath.Join(c.opts.shortDir(), "nomad-server")
	server := nomadAgent{component: Nomad, server: true, dataDir: serverDir, http: c.Ports.NomadHTTP}
	switch {
	case c.opts.Clients > 0:
		all := []nomadAgent{server}
		for i := 1; i < c.opts.Servers; i++ {
			server.component, server.dataDir, server.index = fmt.Sprint(Nomad, "-", i+1), fmt.Sprint(serverDir, "-", i+1), i
			all = append(all, server)
		}
		return all
	case c.opts.SplitNomad:
		return []nomadAgent{
			server, {component: NomadClient, client: true, dataDir: c.nomadDir(), http: c.Ports.NomadClientHTTP},
		}
	}
	return []nomadAgent{{component: Nomad, server: true, client: true, dataDir: c.nomadDir(), http: c.Ports.NomadHTTP}}
}

// agent returns the Nomad agent with the given component name.
func (c *Cluster) agent(component string) (nomadAgent, bool) {
	for _, a := range c.agents() {
		if a.component == component {
			return a, true
		}
	}
	for _, m := range c.Machines() {
		if m.Nomad() == component {
			a := nomadAgent{component: component, client: true, dataDir: m.dir(), http: c.Ports.NomadHTTP, machine: m}
			if c.opts.stockClients() {
				a.http = stockNomadPort
			}
			return a, true
		}
	}
	return nomadAgent{}, false
}

// nomadURL returns the URL of the Nomad agent that listens on a port.
func (c *Cluster) nomadURL(port int) string {
	if c.opts.NomadTLS != nil {
		return fmt.Sprintf("https://127.0.0.1:%d", port)
	}
	return fmt.Sprintf("http://127.0.0.1:%d", port)
}

// agentURL returns the URL of a Nomad agent.
func (c *Cluster) agentURL(a nomadAgent) string {
	return strings.Replace(c.nomadURL(a.http), "127.0.0.1", a.bindAddress(), 1)
}

// bindAddress returns the IP address of the agent's HTTP API.
func (a nomadAgent) bindAddress() string {
	if a.machine != nil {
		return a.machine.Address.String()
	}
	return fmt.Sprintf("127.0.0.%d", 1+a.index)
}

// nomadContains sends a GET request to Nomad, without a token. It returns an error unless the response contains the
// string `want`.
func (c *Cluster) nomadContains(ctx context.Context, address, path, want string) error {
	ctx, cancel := context.WithTimeout(ctx, loopback.Timeout)
	defer cancel()
	client, err := api.NewClient(&api.Config{Address: address, TLSConfig: c.opts.NomadTLS})
	if err != nil {
		return err
	}
	defer client.Close()
	var body json.RawMessage
	_, err = client.Raw().Query(path, &body, (&api.QueryOptions{}).WithContext(ctx))
	if err == nil && !strings.Contains(string(body), want) {
		err = fmt.Errorf("%s: %s", path, body)
	}
	return err
}

// NomadConfigDir returns the configuration directory of [Nomad] or [NomadClient].
func (c *Cluster) NomadConfigDir(component string) string {
	return filepath.Join(c.opts.Dir, "nomad-config", component)
}

// startNomad starts the Nomad agents that are not running.
func (c *Cluster) startNomad(ctx context.Context) error {
	if c.opts.Servers > 1 {
		return c.startServers(ctx)
	}
	for _, a := range c.agents() {
		if err := c.Start(ctx, a.component); err != nil {
			return err
		}
	}
	return nil
}

// stopNomad stops the Nomad agents. It stops the client before the server.
func (c *Cluster) stopNomad(ctx context.Context) error {
	var errs []error
	for _, a := range slices.Backward(c.agents()) {
		errs = append(errs, c.stopComponent(ctx, a.component))
	}
	return errors.Join(errs...)
}

// nomadRunning reports whether all Nomad agents are running.
func (c *Cluster) nomadRunning() bool {
	return !slices.ContainsFunc(c.agents(), func(a nomadAgent) bool { return !c.Running(a.component) })
}

// nomadDir returns the data_dir of the Nomad client.
func (c *Cluster) nomadDir() string { return filepath.Join(c.opts.shortDir(), "nomad") }

// bridge returns the name of the pods' bridge. Each cluster has a separate bridge, so
// that deleting it does not affect other clusters or the machine's own Nomad.
func (c *Cluster) bridge() string { return fmt.Sprintf("nkdev%d", c.opts.PortBase) }

// slot returns a number from 0 to 63 that depends on PortBase. The cluster derives its subnets and Nomad's dynamic
// ports from this number, so that several clusters can run on one machine.
func (c *Cluster) slot() int {
	return ((c.opts.PortBase-DefaultPortBase)/PortCount%Slots + Slots) % Slots
}

// podSubnet returns the subnet of the pods' bridge.
func (c *Cluster) podSubnet() string { return fmt.Sprintf("172.27.%d.0/22", c.slot()*4) }

// NomadTokenFile returns the file with nomad-kubelet's token, or "" if there is none.
func (c *Cluster) NomadTokenFile() string {
	switch {
	case c.opts.NomadTokenFile != "":
		return c.opts.NomadTokenFile
	case c.ownNomad():
		return filepath.Join(c.opts.Dir, "nomad-kubelet.token")
	}
	return ""
}

// ManagementTokenFile returns the file with a management token, or "" if there is none.
func (c *Cluster) ManagementTokenFile() string {
	if !c.ownNomad() {
		return c.opts.NomadTokenFile
	}
	return filepath.Join(c.opts.Dir, devspec.ManagementToken)
}

// NomadClient returns a Nomad API client with the management token.
func (c *Cluster) NomadClient() (*api.Client, error) {
	// Do not use api.DefaultConfig: it would read NOMAD_TOKEN and other variables from the user's environment.
	cfg := &api.Config{Address: c.NomadAddress(), TLSConfig: cmp.Or(c.opts.NomadTLS, &api.TLSConfig{})}
	if token, err := textfile.Read(c.ManagementTokenFile()); err == nil {
		cfg.SecretID = strings.TrimSpace(string(token))
	} else if errors.Is(err, textfile.ErrTooLarge) {
		return nil, fmt.Errorf("--nomad-token-file: %w", err)
	}
	return api.NewClient(cfg)
}

// agentCommand returns the command of a Nomad agent. The configuration consists of the files in deploy/nomad and the
// settings of this machine.
func (c *Cluster) agentCommand(a nomadAgent) (command, error) {
	path, err := c.find("nomad")
	if err != nil {
		return command{}, err
	}
	machine, err := c.machineHCL(a)
	if err != nil {
		return command{}, err
	}
	dir := c.NomadConfigDir(a.component)
	args := []string{"agent", "-config=" + dir}
	if m := a.machine; m != nil && c.opts.stockClients() {
		dir, args[1], machine = m.ownPath("/etc/nomad.d"), "-config=/etc/nomad.d", m.stockHCL()
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return command{}, err
	}
	for _, f := range []struct {
		name, text string
		wanted     bool
	}{
		{"1-server.hcl", c.opts.ServerHCL, a.server}, {"2-client.hcl", c.opts.ClientHCL, a.client},
		{"3-machine.hcl", machine, true}, {"4-extra.hcl", c.opts.ExtraNomadHCL, true},
	} {
		file := filepath.Join(dir, f.name)
		if !f.wanted {
			_ = os.Remove(file) // an earlier start with other options may have left the file
			continue
		}
		if err := writeNomadFile(file, f.text); err != nil {
			return command{}, err
		}
	}
	var env []string
	if c.dockerHost != "" {
		// Pass Docker's address in the environment. Setting it in a configuration file would replace all Docker
		// settings from client.hcl.
		env = append(env, "DOCKER_HOST="+c.dockerHost)
	}
	if a.machine != nil {
		return a.machine.enter(command{path: path, args: args})
	}
	return command{path: path, args: args, env: env}, nil
}

// createKeyring speeds up the first start of Nomad. A server rejects clients until it has created its keyring, and a
// rejected client retries only after 15 to 30 seconds. So createKeyring first runs Nomad without the client, until the
// keyring exists. With a separate server it does nothing, because that server starts first anyway.
func (c *Cluster) createKeyring(ctx context.Context) error {
	const seed = "nomad-seed"
	if !c.agents()[0].client {
		return nil
	}
	defer c.Stop(context.WithoutCancel(ctx), seed)
	if err := c.Stop(ctx, seed); err != nil { // an interrupted start may have left it running
		return err
	}
	if c.Running(Nomad) || exists(filepath.Join(c.nomadDir(), "client")) {
		return nil
	}
	return c.step("nomad keyring", func() (string, error) {
		server := c.agents()[0]
		server.component, server.client = seed, false
		cmd, err := c.agentCommand(server)
		if err != nil {
			return "", err
		}
		ch, err := c.spawn(seed, cmd)
		if err != nil {
			return "", err
		}
		return "", c.ready(ctx, seed, ch, func(ctx context.Context) error { return c.keyringReady(ctx, server) })
	})
}

// agentReady returns the readiness check for a Nomad server or client.
func (c *Cluster) agentReady(a nomadAgent) func(context.Context) error {
	return func(ctx context.Context) error {
		if err := c.nomadContains(ctx, c.agentURL(a), "/v1/agent/health", ""); err != nil {
			return err
		}
		switch {
		case !a.client:
			return c.keyringReady(ctx, a)
		case !exists(c.ManagementTokenFile()), !c.Running(Nomad):
			return nil // skip clientReady: it needs the management token and a running Nomad server
		}
		return c.clientReady(ctx, a.machine)
	}
}

// keyringReady checks that the Nomad server has created the key that signs the identities of clients and tasks. It
// asks the JWKS endpoint. Nomad before 1.7 lacks that endpoint, so keyringReady falls back to the keyring API. Neither
// request needs a token.
func (c *Cluster) keyringReady(ctx context.Context, server nomadAgent) error {
	err := c.nomadContains(ctx, c.agentURL(server), "/.well-known/jwks.json", `"kid"`)
	if err != nil && strings.Contains(err.Error(), "404") {
		return c.nomadContains(ctx, c.agentURL(server), "/v1/operator/keyring/keys", `"KeyID"`)
	}
	return err
}

// clientsReady is [Cluster.clientReady] for all clients.
func (c *Cluster) clientsReady(ctx context.Context) error {
	err := c.clientReady(ctx, nil)
	for _, m := range c.Machines() {
		err = cmp.Or(err, c.clientReady(ctx, m))
	}
	return err
}

// clientReady checks that the client on a machine is ready and, if the cluster has Docker, that the docker driver is
// healthy. If m is nil, any client counts.
func (c *Cluster) clientReady(ctx context.Context, m *Machine) error {
	client, err := c.NomadClient()
	if err != nil {
		return err
	}
	defer client.Close() // this is polled, and Nomad allows 100 connections
	nodes, _, err := client.Nodes().List((&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return fmt.Errorf("list Nomad clients: %w", err)
	}
	if m != nil {
		nodes = slices.DeleteFunc(nodes, func(n *api.NodeListStub) bool { return n.Name != m.Name })
	}
	for _, n := range nodes {
		if n.Status == "ready" && (c.opts.NoDocker || n.Drivers["docker"] != nil && n.Drivers["docker"].Healthy) {
			return nil
		}
	}
	return fmt.Errorf("no Nomad client is ready with a healthy docker driver (%d registered)", len(nodes))
}
