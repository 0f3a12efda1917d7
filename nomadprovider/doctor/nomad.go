package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

const (
	atNomad     = "nomad"
	applyPolicy = "run nomad-kubelet nomad-setup, or use a token with the policy deploy/nomad/policy.hcl"
	// aclsDisabled is the name of the token that Nomad returns if ACLs are
	// disabled (nomad/structs/acl.go).
	aclsDisabled = "ACLs disabled token"
)

// checkNomad reports whether Nomad is reachable and has a leader. All other Nomad checks depend on that. If Nomad has a
// leader, this method also checks the region.
func (d *Doctor) checkNomad(ctx context.Context, r *report.Report) bool {
	const (
		breaks = "no pod starts"
		remedy = "set NOMAD_ADDR (and NOMAD_CACERT, NOMAD_TOKEN), or nomad.address in the configuration; " +
			"test it with: nomad server members"
	)
	if d.Nomad == nil {
		found := "not configured"
		if d.NomadErr != nil {
			found = d.NomadErr.Error()
		}
		r.Add(report.Check{Where: atNomad, What: "address", Result: report.Fail,
			Found: found, Breaks: breaks, Remedy: remedy})
		return false
	}
	q, stop := query(ctx, "")
	defer stop()
	var leader string
	_, err := d.Nomad.Raw().Query("/v1/status/leader", &leader, q)
	switch {
	case err == nil && leader != "":
		r.OK(atNomad, "leader", leader+" (reported by "+d.Nomad.Address()+")")
	case err == nil || strings.Contains(err.Error(), "No cluster leader"):
		r.Add(report.Check{Where: atNomad, What: "leader", Result: report.Fail, Found: "none",
			Breaks: "pods cannot start or stop", Remedy: "nomad operator raft list-peers"})
		return false
	default:
		r.Add(report.Check{Where: atNomad, What: "reachable", Result: report.Fail,
			Found: err.Error(), Breaks: breaks, Remedy: remedy})
		return false
	}
	d.region(r)
	return true
}

func (d *Doctor) region(r *report.Report) {
	want := d.Config.Nomad.Region
	regions, err := d.Nomad.Regions().List()
	switch {
	case err != nil:
		r.Add(report.Check{Where: atNomad, What: "region", Result: report.Unknown,
			Found: err.Error(), Remedy: "nomad server members"})
	case want != "" && !slices.Contains(regions, want):
		r.Add(report.Check{Where: atNomad, What: "region", Result: report.Fail,
			Found:  fmt.Sprintf("region %q does not exist; Nomad has %s", want, strings.Join(regions, ", ")),
			Breaks: "Nomad rejects all jobs", Remedy: "correct nomad.region in the configuration"})
	default:
		r.OK(atNomad, "region", strings.Join(regions, ", "))
	}
}

// accessCheck is a cheap call that shows whether the token has a capability.
type accessCheck struct {
	what, capability, breaks string
	vital                    bool
	call                     func(q *api.QueryOptions) error
}

// token checks whether the token is valid and has the capabilities that
// nomad-kubelet needs in each namespace.
func (d *Doctor) token(ctx context.Context, r *report.Report) {
	if !d.tokenValid(ctx, r) {
		return
	}
	seen := map[string]bool{}
	for _, vn := range d.Config.VirtualNodes {
		if seen[vn.Namespace] {
			continue
		}
		seen[vn.Namespace] = true
		for _, a := range d.accessChecks(vn.Namespace, vn.NodePool) {
			q, stop := query(ctx, vn.Namespace)
			err := a.call(q)
			stop()
			what := fmt.Sprintf("%s (%s)", a.what, a.capability)
			switch {
			case err == nil:
				r.OK(atNomad, what, "allowed in namespace "+vn.Namespace)
			case connect.Denied(err):
				res := report.Warn
				if a.vital {
					res = report.Fail
				}
				r.Add(report.Check{Where: atNomad, What: what, Result: res,
					Found: "denied in namespace " + vn.Namespace, Breaks: a.breaks, Remedy: applyPolicy})
			default:
				r.Add(report.Check{Where: atNomad, What: what, Result: report.Unknown, Found: err.Error(), Breaks: a.breaks})
			}
		}
	}
}

// tokenValid checks the token and its policies. It returns false if Nomad rejects
// the token.
func (d *Doctor) tokenValid(ctx context.Context, r *report.Report) bool {
	q, stop := query(ctx, "")
	defer stop()
	tok, _, err := d.Nomad.ACLTokens().Self(q)
	var u api.UnexpectedResponseError
	switch {
	case err == nil && tok.Name == aclsDisabled, errors.As(err, &u) && strings.Contains(u.Body(), "ACL support disabled"):
		r.Add(report.Check{Where: atNomad, What: "token", Result: report.Warn, Found: "ACLs are off",
			Breaks: "everybody who can connect to Nomad can read the Secrets that pods use",
			Remedy: "set acl { enabled = true } on all Nomad agents, then run: nomad acl bootstrap"})
	case err == nil && tok.Type == "management":
		r.Add(report.Check{Where: atNomad, What: "token", Result: report.Warn, Found: "a management token",
			Breaks: "the token has more permissions than nomad-kubelet needs",
			Remedy: applyPolicy})
	case err == nil:
		r.OK(atNomad, "token", fmt.Sprintf("%q with policies %s", tok.Name, strings.Join(tok.Policies, ", ")))
		d.lifecycleCapability(q, r, tok)
	case connect.Denied(err),
		errors.As(err, &u) && (u.StatusCode() == http.StatusNotFound || strings.Contains(u.Body(), "signed token")):
		// For a token that is not a UUID, Nomad returns an error about a "signed token".
		r.Add(report.Check{Where: atNomad, What: "token", Result: report.Fail, Found: "missing or invalid",
			Breaks: "no pod starts",
			Remedy: applyPolicy + "\nNOMAD_TOKEN or nomad.tokenFile must have the Secret ID of the token"})
		return false
	default:
		r.Add(report.Check{Where: atNomad, What: "token", Result: report.Unknown,
			Found: err.Error(), Remedy: "nomad acl token self"})
	}
	return true
}

// lifecycleCapability warns if the token's policies lack the capability alloc-lifecycle. It searches the policy text,
// because a test with a real request would need a running pod.
func (d *Doctor) lifecycleCapability(q *api.QueryOptions, r *report.Report, tok *api.ACLToken) {
	var rules strings.Builder
	for _, name := range tok.Policies {
		p, _, err := d.Nomad.ACLPolicies().Info(name, q)
		if err != nil {
			r.Add(report.Check{Where: atNomad, What: "policy " + name, Result: report.Unknown,
				Found: err.Error(), Remedy: "nomad acl policy info " + name})
			return
		}
		rules.WriteString(p.Rules)
	}
	if len(tok.Roles) > 0 || strings.Contains(rules.String(), `policy = "write"`) {
		return // a role or a write policy can grant the capability implicitly
	}
	const capability = "alloc-lifecycle"
	if !strings.Contains(rules.String(), `"`+capability+`"`) {
		r.Add(report.Check{Where: atNomad, What: "capability " + capability, Result: report.Warn,
			Found:  "not in the token's policies",
			Breaks: "a deletion cannot shorten the grace period of a pod", Remedy: applyPolicy})
	}
}

func (d *Doctor) accessChecks(namespace, pool string) []accessCheck {
	n := d.Nomad
	return []accessCheck{
		{
			what: "list jobs", capability: "list-jobs", vital: true,
			breaks: "nomad-kubelet does not find the jobs of pods after a restart",
			call: func(q *api.QueryOptions) error {
				q.PerPage = 1
				_, _, err := n.Jobs().List(q)
				return err
			},
		},
		{
			what: "list allocations", capability: "read-job", vital: true,
			breaks: "the status of pods is not updated",
			call: func(q *api.QueryOptions) error {
				q.PerPage = 1
				_, _, err := n.Allocations().List(q)
				return err
			},
		},
		{
			what: "plan a job", capability: "submit-job", vital: true,
			breaks: "no pod starts",
			call: func(q *api.QueryOptions) error {
				w := (&api.WriteOptions{Namespace: namespace}).WithContext(q.Context())
				_, _, err := n.Jobs().Plan(dryRunJob(namespace, pool), false, w)
				return err
			},
		},
		{
			what: "list variables", capability: "variables on nomad/jobs/k8s-*", vital: true,
			breaks: "pods with ConfigMaps, Secrets or init containers do not start",
			call: func(q *api.QueryOptions) error {
				q.PerPage = 1
				_, _, err := n.Variables().PrefixList("nomad/jobs/k8s-", q)
				return err
			},
		},
		{
			what: "list variables of ephemeral containers", capability: "variables on nomad/jobs/k8sx-*",
			breaks: "ephemeral containers that use ConfigMaps or Secrets do not start",
			call: func(q *api.QueryOptions) error {
				q.PerPage = 1
				_, _, err := n.Variables().PrefixList("nomad/jobs/k8sx-", q)
				return err
			},
		},
		{
			what: "list clients", capability: "node read", vital: true,
			breaks: "the node has no capacity, and pods are not scheduled",
			call: func(q *api.QueryOptions) error {
				q.PerPage = 1
				_, _, err := n.Nodes().List(q)
				return err
			},
		},
		{
			what: "read the scheduler's configuration", capability: "operator read",
			breaks: "pods reserve their memory limit, unless memoryOversubscription is set in the configuration",
			call: func(q *api.QueryOptions) error {
				_, _, err := n.Operator().SchedulerGetConfiguration(q)
				return err
			},
		},
	}
}

// dryRunJob returns a job that is only planned, never registered.
func dryRunJob(namespace, pool string) *api.Job {
	id := "nomad-kubelet-doctor"
	job := api.NewBatchJob(id, id, "", 50)
	job.Namespace, job.NodePool = &namespace, &pool
	task := api.NewTask("doctor", "docker").SetConfig("image", "none")
	return job.AddTaskGroup(api.NewTaskGroup("doctor", 1).AddTask(task))
}
