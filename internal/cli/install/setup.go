package install

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/expiry"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/platform"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// description marks the Nomad namespaces and policies that [Clusters.Setup] has created.
const description = "Created by nomad-kubelet nomad-setup"

// SetupOptions configures [Clusters.Setup].
type SetupOptions struct {
	// Values is the path of the chart's values file.
	Values string
	// ProgramDir is the directory of the agent on the clients. If it is empty, the previous setting is kept.
	ProgramDir string
	// DockerHost is the URL of Docker on the clients. If it is empty, the previous setting is kept.
	DockerHost string
	// AgentMemoryMB is what the agent reserves on each client. If it is 0, the previous setting is kept.
	AgentMemoryMB int
	// PodNomadAddress is the URL at which pods reach Nomad. It is written to a new values file. Default: NOMAD_ADDR.
	PodNomadAddress string
	// Site is written to a new values file.
	Site site.Name
	// Version is the version of nomad-kubelet. A new version restarts the agents.
	Version string
	// Rotate replaces the token and the certificates in the Secret.
	Rotate bool
	// AllowPreemption registers our jobs even if Nomad must evict others for them.
	AllowPreemption bool
}

// Setup prints how it would create the Nomad namespaces, the Nomad ACL policy, the agent's job, and the Kubernetes
// Secret with a Nomad token. If apply is true, it does so.
func (c *Clusters) Setup(ctx context.Context, w io.Writer, o SetupOptions, apply bool) error {
	var p Plan
	v, err := c.prepare(ctx, &p, o, nil)
	if err == nil {
		err = c.planNomad(ctx, &p, v, o)
	}
	if err != nil {
		return err
	}
	refusal, err := c.writePreface(ctx, w, v, c.MissingSettings(ctx, v.config), nil, apply)
	if err != nil {
		return err
	}
	return p.runUnlessRefused(w, refusal, apply)
}

// prepare reads or plans the values file, selects the installation, and checks that the platform supports it. If edit
// is not nil, it can change a new file.
func (c *Clusters) prepare(ctx context.Context, p *Plan, o SetupOptions, edit func(valueTree) error) (*values, error) {
	cluster, err := platform.Read(ctx, c.kube)
	if err != nil {
		return nil, err
	}
	v, err := c.planValues(ctx, p, o, cluster, edit)
	if err != nil {
		return nil, err
	}
	cfg := v.config
	for _, w := range config.FileWarnings(o.Values) {
		c.Warnings = append(c.Warnings, w.String())
	}
	if err := c.checkChanges(ctx, v); err != nil {
		return nil, err
	}
	if err := c.selectClusterID(ctx, o.Values, cfg); err != nil {
		return nil, err
	}
	c.warnOfServer(ctx)
	account := "system:serviceaccount:" + c.kubectl.Namespace + ":" + Name
	return v, cluster.CheckSupport(ctx, c.kube, account, cfg.VirtualNodes[0].Name)
}

// planNomad adds the steps that must precede the Helm chart.
func (c *Clusters) planNomad(ctx context.Context, p *Plan, v *values, o SetupOptions) (err error) {
	pods := podNamespaces(v.config)
	if slices.Contains(pods, agentapi.Namespace) || slices.Contains(pods, netbridge) {
		return fmt.Errorf("%s: the Nomad namespaces %s and %s are reserved: use another one for pods",
			o.Values, agentapi.Namespace, netbridge)
	}
	last, err := c.readLastSetup(ctx)
	if err != nil {
		return err
	}
	c.jobs = systemJobs{nomad: c.Nomad, mayPreempt: o.AllowPreemption}
	wanted := cmp.Or(v.Oversubscription, new(last.lostOversubscription()))
	c.jobs.oversubscribed, err = c.planOversubscription(ctx, p, *wanted)
	if v.Oversubscription != nil && !*v.Oversubscription { // the jobs must grow before the user turns it off in Nomad
		c.jobs.oversubscribed = false
	}
	for _, name := range pods {
		err = cmp.Or(err, c.planNamespace(ctx, p, name, "pods", translate.DriverDocker, translate.DriverQemu))
	}
	err = cmp.Or(err, c.planNamespace(ctx, p, agentapi.Namespace, "agents", "raw_exec"),
		c.planPolicy(ctx, p, c.changes.withApplied(v.config)))
	meta, agentErr := c.planAgent(ctx, p, &o, last)
	if err = cmp.Or(err, agentErr, c.planSecret(ctx, p, o.Rotate)); err != nil {
		return err
	}
	c.planSetupCopy(ctx, p, last, meta)
	return cmp.Or(c.planPodSecurity(ctx, p, v), c.planNetwork(ctx, p, v, o))
}

func (c *Clusters) planNamespace(ctx context.Context, p *Plan, name, users string, drivers ...string) error {
	_, _, err := c.Nomad.Namespaces().Info(name, query(ctx, ""))
	if ok, err := exists(err); ok || err != nil {
		return err
	}
	ns := &api.Namespace{
		Name: name, Description: description, Capabilities: &api.NamespaceCapabilities{EnabledTaskDrivers: drivers},
	}
	p.add("create Nomad namespace "+name, "It separates the "+users+" from your other jobs.",
		func() error { return errorOf(c.Nomad.Namespaces().Register(ns, write(ctx, ""))) })
	return nil
}

// podRules matches the block `namespace "default"` in deploy/nomad/policy.hcl. planPolicy copies this block once for
// each Nomad namespace that runs pods.
var podRules = regexp.MustCompile(`(?ms)^namespace "default" \{.*?^\}\n`)

// forNamespaces returns the rules with a copy of [podRules] for each namespace.
func forNamespaces(rules string, namespaces []string) string {
	return podRules.ReplaceAllStringFunc(rules, func(block string) (blocks string) {
		for _, name := range namespaces {
			blocks += strings.Replace(block, `"default"`, strconv.Quote(name), 1)
		}
		return blocks
	})
}

func (c *Clusters) planPolicy(ctx context.Context, p *Plan, cfg *config.Config) error {
	namespaces := podNamespaces(cfg)
	rules := forNamespaces(deploynomad.Policy, namespaces)
	reason := "It has the rules of deploy/nomad/policy.hcl, for these namespaces: " + strings.Join(namespaces, ", ")
	if cfg.ReadsOtherJobs() {
		rules += deploynomad.OtherJobsPolicy
		reason += ". For nodePerClient and autoscale, it can also read all other jobs."
	}
	return c.planNomadPolicy(ctx, p, &api.ACLPolicy{Name: c.aclName(), Description: description, Rules: rules}, reason)
}

func (c *Clusters) planNomadPolicy(ctx context.Context, p *Plan, policy *api.ACLPolicy, reason string) error {
	old, _, err := c.Nomad.ACLPolicies().Info(policy.Name, query(ctx, ""))
	if ok, err := exists(err); err != nil || ok && old.Rules == policy.Rules {
		return err
	}
	p.add("write Nomad policy "+policy.Name, reason,
		func() error { return errorOf(c.Nomad.ACLPolicies().Upsert(policy, write(ctx, ""))) })
	return nil
}

// planSecret adds a step that creates a Nomad token. It keeps an existing token, unless the user asks for a rotation.
func (c *Clusters) planSecret(ctx context.Context, p *Plan, rotate bool) error {
	secret, err := c.kube.CoreV1().Secrets(c.kubectl.Namespace).Get(ctx, secretName, metav1.GetOptions{})
	if _, err := exists(err); err != nil {
		return err
	}
	token := &api.ACLToken{Name: c.aclName(), Type: "client", Policies: []string{c.aclName()}}
	reason := "nomad-kubelet connects to Nomad with it."
	data, env := map[string][]byte{}, api.DefaultConfig().TLSConfig
	for _, f := range [][2]string{{caKey, env.CACert}, {certKey, env.ClientCert}, {keyKey, env.ClientKey}} {
		if key, path := f[0], f[1]; path != "" {
			if data[key], err = os.ReadFile(path); err != nil {
				return err
			}
			reason += "\nThe Secret also gets a copy of " + path
		}
	}
	q := query(ctx, "")
	if q.AuthToken = strings.TrimSpace(string(secret.Data[tokenKey])); q.AuthToken != "" {
		old, _, err := c.Nomad.ACLTokens().Self(q)
		switch {
		case !rotate && err != nil:
			return fmt.Errorf("check the token in Secret %s: %w: to replace it, add --rotate", secretName, err)
		case !rotate:
			c.warnOfCopies("Secret "+secretName, "Nomad", secret.Data[certKey], secret.Data[caKey])
			c.warnOfExpiry("in Secret "+secretName, "Add --rotate for one that never expires.",
				[]expiry.Credential{expiry.Token("Nomad token", old.CreateTime, old.ExpirationTime)})
			return nil
		case err == nil:
			token.Policies = slices.Compact(slices.Sorted(slices.Values(append(old.Policies, c.aclName()))))
			token.Roles = old.Roles
			reason += "\nTwo minutes after this step has succeeded, run: nomad acl token delete " + old.AccessorID
		default:
			reason += "\nNomad refuses the old token. If you have added policies or roles to it, add them to the new one."
		}
	}
	c.warnOfCopies("Secret "+secretName, "Nomad", data[certKey], data[caKey])
	p.add("create a Nomad token, and write it to Secret "+c.kubectl.Namespace+"/"+secretName, reason, func() error {
		created, _, err := c.Nomad.ACLTokens().Create(token, write(ctx, ""))
		if err != nil {
			return err
		}
		data[tokenKey] = []byte(created.SecretID)
		return c.writeSecret(ctx, secretName, data)
	})
	return nil
}

// writeSecret sets keys of the Secret, and keeps its other keys. It creates the namespace and the Secret if necessary.
func (c *Clusters) writeSecret(ctx context.Context, name string, data map[string][]byte) error {
	ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: c.kubectl.Namespace}}
	_, err := c.kube.CoreV1().Namespaces().Create(ctx, ns, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		return err
	}
	secrets := c.kube.CoreV1().Secrets(ns.Name)
	secret := &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Data: data}
	if _, err = secrets.Create(ctx, secret, metav1.CreateOptions{}); !apierrors.IsAlreadyExists(err) {
		return err
	}
	patch, _ := json.Marshal(secret) // API types always marshal
	return errorOf(secrets.Patch(ctx, name, types.MergePatchType, patch, metav1.PatchOptions{}))
}
