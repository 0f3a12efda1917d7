package doctor

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	nomadapi "github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/hostcheck"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/agent"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/cniconf"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/ipam"
)

// nomad is what the doctor found out about this machine's Nomad client. It is the zero value if there is no client.
type nomad struct {
	read      bool
	address   string
	err       error
	id        string
	configDir string
	// paths are the directories in which Nomad looks for CNI plugins. missing lists the required plugins that were not
	// found there.
	paths, missing []string
	// nodeErr is set if the request for the client's details failed.
	nodeErr error
	// hasNetwork reports whether the client has loaded the network cni/netbridge.
	hasNetwork bool
	// meta is the value of the key "netbridge" in the client's metadata.
	meta string
	// conflist reports whether the agent has written the CNI configuration file.
	conflist bool
}

func (d *Doctor) inspectNomad(ctx context.Context) nomad {
	if d.Nomad == nil {
		return nomad{}
	}
	n := nomad{read: true, address: d.Nomad.Address()}
	file := filepath.Join(d.Config.CNI.ConfigDir, cniconf.Network+".conflist")
	if _, err := os.Stat(file); err == nil {
		n.conflist = true
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	q := (&nomadapi.QueryOptions{}).WithContext(ctx)
	var self nomadapi.AgentSelf
	_, n.err = d.Nomad.Raw().Query("/v1/agent/self", &self, q)
	n.id = self.Stats["client"]["node_id"]
	if connect.Denied(n.err) { // the token of the clients cannot read Nomad's settings
		if client, err := d.Nomad.Nodes().Meta().Read("", q); err == nil {
			if n.id = cmp.Or(client.Meta[readiness.IDMeta], d.Config.Node.ID); n.id != "" {
				n.err = nil
			}
		}
	}
	if n.err != nil {
		return n
	}
	client, _ := self.Config["Client"].(map[string]any)
	n.configDir, _ = client["CNIConfigDir"].(string)
	path, _ := client["CNIPath"].(string)
	n.paths = filepath.SplitList(path)
	if len(n.paths) > 0 {
		n.missing = missingPlugins(n.paths, requiredPlugins(d.Config.CNI.HostPorts))
	}
	if n.id == "" {
		return n
	}
	node, _, err := d.Nomad.Nodes().Info(n.id, q)
	if n.nodeErr = err; err != nil {
		return n
	}
	n.hasNetwork, n.meta = agent.HasNetwork(node), node.Meta[agent.MetaKey]
	return n
}

// requiredPlugins returns the CNI plugins that netbridge's CNI configuration uses (see package cniconf).
func requiredPlugins(hostPorts bool) []string {
	out := []string{"bridge", "loopback", ipam.Plugin}
	if hostPorts {
		out = append(out, "portmap")
	}
	return out
}

func missingPlugins(paths, names []string) (out []string) {
	for _, n := range names {
		if !slices.ContainsFunc(paths, func(p string) bool {
			st, err := os.Stat(filepath.Join(p, n))
			return err == nil && st.Mode().IsRegular() && st.Mode()&0o111 != 0
		}) {
			out = append(out, n)
		}
	}
	return out
}

const nomadTokenRemedy = "nomad acl policy apply netbridge-agent deploy/nomad/netbridge-agent.hcl\n" +
	"then write a token with this policy to nomad.tokenFile"

// noPods describes the effect of a failed Nomad check.
const noPods = "Nomad places no pods on this client"

func checkNomad(n nomad, c *agent.Config, running bool) []report.Check {
	if !n.read {
		return nil
	}
	check := report.Check{Where: atNomad, What: "agent", Result: report.Fail, Breaks: noPods}
	switch {
	case n.err != nil && forbidden(n.err):
		check.Found, check.Remedy = n.err.Error(), nomadTokenRemedy
		return []report.Check{check}
	case n.err != nil:
		check.Found = n.err.Error()
		check.Breaks = "a new client does not join the network, and some addresses of deleted pods stay in use"
		check.Remedy = "set nomad.address to the Nomad agent of this client, not of a server"
		return []report.Check{check}
	case n.id == "":
		check.Found = "the Nomad agent at " + n.address + " is not a client"
		check.Remedy = "set nomad.address to the Nomad agent of this client"
		return []report.Check{check}
	case c.Node.ID != "" && c.Node.ID != n.id:
		check.Found = "this client has the ID " + n.id + ", but node.id is " + c.Node.ID
		check.Breaks = noPods + ", and the addresses of all its pods are released"
		check.Remedy = "remove node.id from the agent's configuration"
	default:
		check = report.Check{
			Where: atNomad, What: "agent", Result: report.OK, Found: "client " + n.id + " at " + n.address,
		}
	}
	return slices.Concat([]report.Check{check}, checkPlugins(n, c), checkNode(n, running))
}

func forbidden(err error) bool {
	return connect.Status(err) == http.StatusForbidden || strings.Contains(err.Error(), "Permission denied")
}

func checkPlugins(n nomad, c *agent.Config) []report.Check {
	var r report.Report
	if n.configDir != "" && filepath.Clean(n.configDir) != filepath.Clean(c.CNI.ConfigDir) {
		r.Add(report.Check{
			Where: atNomad, What: "cni_config_dir", Result: report.Fail,
			Found:  "Nomad reads " + n.configDir + ", but the agent writes to " + c.CNI.ConfigDir,
			Breaks: noPods,
			Remedy: "set cni.configDir to " + n.configDir + " in the agent's configuration",
		})
	}
	check := report.Check{Where: atNomad, What: "CNI plugins"}
	switch {
	case len(n.paths) == 0:
		check.Result, check.Found = report.Unknown, "Nomad does not report its cni_path to this token"
		check.Breaks, check.Remedy = "pods get no addresses if netbridge-ipam is missing there", "ls /opt/cni/bin"
	case len(n.missing) > 0:
		check.Result = report.Fail
		check.Found = strings.Join(n.paths, ", ") + " lacks " + strings.Join(n.missing, ", ")
		check.Breaks = "pods get no addresses"
		check.Remedy = "netbridge-ipam: install -m 755 netbridge-ipam " + n.paths[0] + "/\n" +
			"other plugins: " + hostcheck.CNIPluginsRemedy
	default:
		check.Result, check.Found = report.OK, "all in "+strings.Join(n.paths, ", ")
	}
	r.Add(check)
	return r.Checks
}

func checkNode(n nomad, running bool) []report.Check {
	network := report.Check{Where: atNomad, What: "network cni/netbridge", Breaks: noPods}
	if n.nodeErr != nil {
		network.Result, network.Found, network.Remedy = report.Unknown, n.nodeErr.Error(), nomadTokenRemedy
		network.Breaks = noPods + " if it has not loaded the network"
		return []report.Check{network}
	}
	var r report.Report
	switch {
	case n.hasNetwork:
		r.OK(atNomad, network.What, "loaded by the client")
		r.Add(checkMeta(n, running))
		return r.Checks
	case n.conflist:
		network.Result, network.Found = report.Fail, "its configuration exists, but Nomad has not loaded it"
		network.Remedy = "systemctl reload nomad (one SIGHUP)"
	default:
		network.Result, network.Found = report.Warn, "the agent has not written its configuration yet"
		network.Remedy = "start netbridge agent, and then: systemctl reload nomad (one SIGHUP)"
	}
	r.Add(network)
	return r.Checks
}

// checkMeta checks that the Nomad client's metadata has netbridge=ready. Jobs that use the pod network run only on such
// clients. It is set when a pod would work for the first time.
func checkMeta(n nomad, running bool) report.Check {
	check := report.Check{Where: atNomad, What: "meta." + agent.MetaKey, Result: report.OK, Found: n.meta}
	if n.meta == agent.MetaReady {
		return check
	}
	if n.meta == "" {
		check.Found = "not set"
	}
	check.Result, check.Breaks, check.Remedy = report.Warn, noPods, "start netbridge agent"
	if running {
		check.Result, check.Remedy = report.Fail, "kubectl nomad status and the agent's log show the cause"
	}
	return check
}
