package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// clientTimeout limits a request to a client's HTTP API.
const clientTimeout = 2 * time.Second

// values is a part of a Nomad agent's configuration, decoded from /v1/agent/self. The keys are the names of Nomad's Go
// fields.
type values map[string]any

func (v values) sub(key string) values {
	m, _ := v[key].(map[string]any)
	return m
}

func (v values) boolean(key string) bool { b, _ := v[key].(bool); return b }

func (v values) number(key string) (int64, bool) {
	f, ok := v[key].(float64)
	return int64(f), ok
}

func (v values) duration(key string) (time.Duration, bool) {
	s, _ := v[key].(string)
	d, err := time.ParseDuration(s)
	return d, err == nil
}

func (v values) list(key string) []string {
	items, ok := v[key].([]any)
	if !ok {
		return nil
	}
	out := make([]string, 0, len(items))
	for _, i := range items {
		if s, ok := i.(string); ok {
			out = append(out, s)
		}
	}
	return out
}

// agentSelf is the response of /v1/agent/self.
type agentSelf struct {
	Config values `json:"config"`
	Stats  values `json:"stats"`
}

// plugin returns the configuration of a plugin.
func (a *agentSelf) plugin(name string) values {
	list, _ := a.Config["Plugins"].([]any)
	for _, p := range list {
		m, _ := p.(map[string]any)
		if m["Name"] == name {
			return values(m).sub("Config")
		}
	}
	return nil
}

// readClientAgent reads Nomad's own configuration from a client. It connects directly to the client, because Nomad's
// servers do not forward this request.
func (d *Doctor) readClientAgent(ctx context.Context, n *api.Node) (*agentSelf, error) {
	ctx, cancel := context.WithTimeout(ctx, clientTimeout)
	defer cancel()
	q := (&api.QueryOptions{}).WithContext(ctx)
	if a, err := readAgent(d.Nomad, q); err == nil && a.Stats.sub("client")["node_id"] == n.ID {
		return a, nil // the client has the configured address
	}
	region, _ := d.Nomad.Agent().Region() // if the token lacks agent read, the request below fails, too
	c, hasToken, err := connect.NomadOnClient(d.Config.Nomad, n, region)
	if err != nil {
		return nil, fmt.Errorf("connect to the client's agent: %w", err)
	}
	a, err := readAgent(c, q)
	if !hasToken && errors.Is(err, errNoAgentRead) {
		return nil, errors.New("without verified TLS, the token is not sent to the address that a client advertises")
	}
	return a, err
}

var errNoAgentRead = errors.New("the token cannot read the settings of agents (agent read)")

func readAgent(c *api.Client, q *api.QueryOptions) (*agentSelf, error) {
	var a agentSelf
	if _, err := c.Raw().Query("/v1/agent/self", &a, q); err != nil {
		switch connect.Status(err) {
		case 403:
			return nil, errNoAgentRead
		case 0:
			return nil, fmt.Errorf("the agent at %s does not answer", c.Address())
		}
		return nil, fmt.Errorf("read the settings of the agent at %s: %w", c.Address(), err)
	}
	return &a, nil
}

// setting is a Nomad setting that pods need. The directory deploy/nomad has the recommended values.
type setting struct {
	what string
	// read returns the current value, and whether it is good enough.
	read                       func(a *agentSelf) (found string, good bool)
	result                     report.Result
	breaks, remedy, sideEffect string
}

func (s setting) check(r *report.Report, where string, a *agentSelf) {
	found, good := s.read(a)
	if good {
		r.OK(where, s.what, found)
		return
	}
	r.Add(report.Check{Where: where, What: s.what, Result: s.result, Found: found, Breaks: s.breaks, Remedy: s.remedy,
		SideEffect: s.sideEffect})
}

// maxConnections returns Nomad's setting limits.http_max_conns_per_client, and reports whether it allows at least 1000
// connections. 0 means no limit.
func maxConnections(a *agentSelf) (string, bool) {
	n, ok := a.Config.sub("Limits").number("HTTPMaxConnsPerClient")
	if !ok {
		n = 100
	}
	return strconv.FormatInt(n, 10), n == 0 || n >= 1000
}

var connectionLimit = setting{
	what: "limits http_max_conns_per_client", result: report.Warn, read: maxConnections,
	breaks:     "nomad-kubelet cannot connect to more Nomad clients than this (HTTP status 429)",
	remedy:     "set limits { http_max_conns_per_client = 0 } on this Nomad agent",
	sideEffect: "any caller can open unlimited connections",
}

// clientSettings are from deploy/nomad/client.hcl.
var clientSettings = []setting{
	{
		what: "template nomad_retry attempts", result: report.Fail,
		read: func(a *agentSelf) (string, bool) {
			n, ok := a.Config.sub("Client").sub("TemplateConfig").sub("NomadRetry").number("Attempts")
			if !ok {
				n = 12
			}
			return strconv.FormatInt(n, 10), n == 0
		},
		breaks:     "a client that restarts while Nomad's servers are unreachable kills its pods after 5 minutes",
		remedy:     "copy the template block of deploy/nomad/client.hcl, with nomad_retry { attempts = 0 }",
		sideEffect: "the templates of all jobs wait for the servers without a limit",
	},
	{
		what: "template function_denylist", result: report.Warn,
		read: func(a *agentSelf) (string, bool) {
			denied := a.Config.sub("Client").sub("TemplateConfig").list("FunctionDenylist")
			return fmt.Sprint(denied), slices.Contains(denied, "plugin") && slices.Contains(denied, "writeToFile") &&
				slices.Contains(denied, "executeTemplate")
		},
		breaks:     "the templates of all Nomad jobs can run programs or write files as root, or recurse without end",
		remedy:     `set client { template { function_denylist = ["plugin", "writeToFile", "executeTemplate"] } }`,
		sideEffect: "jobs that use these functions fail",
	},
	{
		what: "max_kill_timeout", result: report.Warn,
		read: func(a *agentSelf) (string, bool) {
			d, ok := a.Config.sub("Client").duration("MaxKillTimeout")
			if !ok {
				d = 30 * time.Second
			}
			return d.String(), d >= 10*time.Minute
		},
		breaks:     "pods with a longer terminationGracePeriodSeconds are killed after this time",
		remedy:     `set client { max_kill_timeout = "1h" }`,
		sideEffect: "all jobs can ask for such a long kill_timeout",
	},
	{
		what: "gc_max_allocs", result: report.Warn,
		read: func(a *agentSelf) (string, bool) {
			n, ok := a.Config.sub("Client").number("GCMaxAllocs")
			if !ok {
				n = 50
			}
			return strconv.FormatInt(n, 10), n >= 500
		},
		breaks:     "if the client has more pods than this, a pod that ends can lose its termination message",
		remedy:     "set client { gc_max_allocs = 1000 }",
		sideEffect: "the files of all finished allocations stay longer on the disk",
	},
	connectionLimit,
}

// serverSettings are from deploy/nomad/server.hcl.
var serverSettings = []setting{
	{
		what: "event_buffer_size", result: report.Warn,
		read: func(a *agentSelf) (string, bool) {
			n, ok := a.Config.sub("Server").number("EventBufferSize")
			if !ok {
				n = 100
			}
			return strconv.FormatInt(n, 10), n >= 5000
		},
		breaks:     "when many pods start at once, nomad-kubelet misses events and must list all jobs again",
		remedy:     "set server { event_buffer_size = 20000 }",
		sideEffect: "the servers use more memory",
	},
	connectionLimit,
}

// server checks the settings of the Nomad process at the configured address, which is usually a server. It skips the
// other servers, because doctor might have no direct access to them (for example, behind a load balancer).
func (d *Doctor) server(ctx context.Context, r *report.Report) {
	q, stop := query(ctx, "")
	defer stop()
	a, err := readAgent(d.Nomad, q)
	where := "agent " + d.Nomad.Address()
	if err != nil {
		r.Add(report.Check{Where: where, What: "server settings", Result: report.Unknown, Found: err.Error(),
			Breaks: "pods may start slowly",
			Remedy: "compare the configuration of the Nomad servers with deploy/nomad/server.hcl"})
		return
	}
	if v, ok := a.Config.sub("Version")["Version"].(string); ok {
		version(r, where, v)
	}
	if !a.Config.sub("Server").boolean("Enabled") {
		connectionLimit.check(r, where, a)
		r.Add(report.Check{Where: where, What: "server settings", Result: report.Unknown,
			Found: "this agent is not a server", Remedy: "run doctor with NOMAD_ADDR set to each server"})
		return
	}
	for _, s := range serverSettings {
		s.check(r, where, a)
	}
}
