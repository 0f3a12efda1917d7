package install

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	consulapi "github.com/hashicorp/consul/api"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	deployconsul "github.com/nomad-kubelet/nomad-kubelet/deploy/consul"
	deploynomad "github.com/nomad-kubelet/nomad-kubelet/deploy/nomad"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// account describes the Consul and Nomad permissions of one component of netbridge.
type account struct {
	// name is the name of the component's Kubernetes Secret. The names of its policies and tokens start with it.
	name string
	// consulRules and nomadRules are ACL policies. nomadRules is empty if the component does not use Nomad.
	consulRules, nomadRules string
	// onNomad is true if the component runs as a Nomad job. Its credentials are then in the job's Nomad Variable
	// instead of a Secret.
	onNomad bool
}

var accounts = []account{
	{name: "netbridge-agent", consulRules: strings.ReplaceAll(deployconsul.Agent, "/nomad/", "/k8s/")},
	{name: "netbridge-controller", consulRules: deployconsul.Controller, nomadRules: deploynomad.NetbridgeController},
	{name: "netbridge-client", consulRules: deployconsul.Agent, nomadRules: deploynomad.NetbridgeAgent, onNomad: true},
}

// policyName returns the name of a netbridge component's ACL policy, in both Consul and Nomad. The component's tokens
// get the same name.
func (n *network) policyName(a account) string { return a.name + "-" + n.id }

func (n *network) planPolicies(ctx context.Context, p *Plan, a account) error {
	name := n.policyName(a)
	if a.nomadRules != "" && !a.onNomad { // see planClientPolicy
		if err := n.planNomadPolicy(ctx, p, &api.ACLPolicy{Name: name, Rules: a.nomadRules}, ""); err != nil {
			return err
		}
	}
	if n.nodeTokens() && a.consulRules != deployconsul.Controller {
		a.consulRules = "# Each machine has its own token."
	}
	old, err := n.consulPolicy(name)
	if err != nil || !n.consulACLs || old != nil && old.Rules == a.consulRules {
		return err
	}
	policy, upsert := &consulapi.ACLPolicy{Name: name, Rules: a.consulRules}, n.consul.ACL().PolicyCreate
	if old != nil {
		policy.ID, upsert = old.ID, n.consul.ACL().PolicyUpdate
	}
	p.add("write Consul policy "+name, "", func() error {
		_, _, err := upsert(policy, nil)
		return err
	})
	return nil
}

// consulPolicy returns a policy, or nil if it does not exist.
func (n *network) consulPolicy(name string) (*consulapi.ACLPolicy, error) {
	if !n.consulACLs {
		return nil, nil
	}
	// First check that the policy exists. With Consul 1.14, PolicyReadByName returns a permission error if the policy
	// is missing.
	all, _, err := n.consul.ACL().PolicyList(nil)
	if !slices.ContainsFunc(all, func(p *consulapi.ACLPolicyListEntry) bool { return p.Name == name }) {
		return nil, err
	}
	policy, _, err := n.consul.ACL().PolicyReadByName(name, nil)
	return policy, err
}

// planCredentials adds a step to p that creates tokens for the account. The step stores the tokens and the TLS files in
// a Secret or a Nomad Variable. Existing credentials are replaced only if rotate is true.
func (n *network) planCredentials(ctx context.Context, p *Plan, a account, rotate bool) error {
	store, files := "Secret "+a.name, map[string][]byte{}
	secret, err := n.kube.CoreV1().Secrets(n.kubectl.Namespace).Get(ctx, a.name, metav1.GetOptions{})
	found, err := exists(err)
	maps.Copy(files, secret.Data)
	if a.onNomad {
		var v *api.Variable
		v, _, err = n.Nomad.Variables().Peek(translate.VariablePath(netbridge), query(ctx, netbridge))
		if store, found = "the Nomad Variable of job "+netbridge, v != nil; found {
			for key, value := range v.Items {
				files[key] = []byte(value)
			}
		}
	}
	defer func() {
		n.warnOfCopies(store, "Consul", files["consul_cert"], files["consul_ca"])
		n.warnOfCopies(store, "Nomad", files["nomad_cert"], files["nomad_ca"])
	}()
	if err != nil || found && !rotate {
		return err
	}
	reason, err := addCertificates(a, files, !n.inKubernetes())
	oldTokens, _, listErr := n.Nomad.ACLTokens().List(query(ctx, ""))
	const later = "Two minutes after this step has succeeded, run: "
	for _, t := range oldTokens {
		if t.Name == n.policyName(a) {
			reason += later + "nomad acl token delete " + t.AccessorID + "\n"
		}
	}
	for _, t := range n.consulTokens {
		if t.Description == n.policyName(a) {
			reason += later + "consul acl token delete -id " + t.AccessorID + "\n"
		}
	}
	p.add("create tokens, and write them to "+store, reason, func() error {
		if err := n.createTokens(ctx, a, files); err != nil {
			return err
		}
		if a.onNomad {
			return n.writeVariable(ctx, netbridge, files)
		}
		return n.writeSecret(ctx, a.name, files)
	})
	return cmp.Or(err, listErr)
}

// addCertificates copies the administrator's TLS certificates and keys into the map `files`. The paths come from
// environment variables such as CONSUL_CACERT and NOMAD_CACERT. The returned message lists these paths for the user.
func addCertificates(a account, files map[string][]byte, withConsul bool) (message string, err error) {
	c, n := consulapi.TLSConfig{}, api.DefaultConfig().TLSConfig
	if withConsul {
		c = consulapi.DefaultConfig().TLSConfig
	}
	paths := map[string]string{
		"consul_token": "", "consul_ca": c.CAFile, "consul_cert": c.CertFile, "consul_key": c.KeyFile,
	}
	if a.nomadRules != "" {
		paths["nomad_ca"], paths["nomad_cert"], paths["nomad_key"] = n.CACert, n.ClientCert, n.ClientKey
	}
	for _, key := range slices.Sorted(maps.Keys(paths)) {
		if files[key] == nil {
			files[key] = []byte{}
		}
		// If the user has named a local file for this key, use the file's content.
		if paths[key] != "" && err == nil {
			files[key], err = os.ReadFile(paths[key])
			message += "It also gets a copy of " + paths[key] + "\n"
		}
	}
	return message, err
}

// createTokens creates the account's Consul and Nomad tokens, and adds them to the account's files.
func (n *network) createTokens(ctx context.Context, a account, files map[string][]byte) error {
	name := n.policyName(a)
	if n.consulACLs {
		token := &consulapi.ACLToken{Description: name, Policies: []*consulapi.ACLLink{{Name: name}}}
		token, _, err := n.consul.ACL().TokenCreate(token, nil)
		if err != nil {
			return err
		}
		files["consul_token"] = []byte(token.SecretID)
	}
	if a.nomadRules != "" {
		token := &api.ACLToken{Name: name, Type: "client", Policies: []string{name}}
		token, _, err := n.Nomad.ACLTokens().Create(token, write(ctx, ""))
		if err != nil {
			return err
		}
		files["nomad_token"] = []byte(token.SecretID)
	}
	return nil
}

func (n *network) writeVariable(ctx context.Context, job string, files map[string][]byte) error {
	v := &api.Variable{Namespace: netbridge, Path: translate.VariablePath(job), Items: api.VariableItems{}}
	for key, data := range files {
		v.Items[key] = string(data)
	}
	_, _, err := n.Nomad.Variables().Update(v, write(ctx, netbridge))
	return err
}

// serviceAccount is a Kubernetes service account for a Nomad job of the pod network. The Helm chart cannot create the
// account, because the job starts before the chart is installed.
type serviceAccount struct {
	name, role string
	// variable is the path of the Nomad Variable that stores the account's token, relative to nomad/jobs.
	variable string
	// rights describes the role's permissions in words.
	rights string
	// objects is the role's manifest. It is empty for a built-in role.
	objects string
}

var (
	kubeProxyAccount = serviceAccount{
		name: "nomad-kube-proxy", role: "system:node-proxier", variable: kubeProxy,
		rights: "It has the role system:node-proxier.",
	}
	policyAccount = serviceAccount{
		name: "nomad-network-policies", role: "nomad-network-policies", variable: netbridge + "/" + netbridge,
		rights: "It can read all pods, Services, namespaces and NetworkPolicies, and create events.", objects: `---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: nomad-network-policies}
rules:
  - {apiGroups: [""], resources: [pods, services, namespaces], verbs: [list, watch]}
  - {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, watch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
`}
)

// serviceAccountObjects is the manifest of a [serviceAccount]. It includes a Secret to get a token that never expires.
const serviceAccountObjects = `
apiVersion: v1
kind: ServiceAccount
metadata: {name: %[1]s}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: %[1]s}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: %[2]q}
subjects: [{kind: ServiceAccount, name: %[1]s, namespace: %[3]q}]
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {name: %[1]s, annotations: {kubernetes.io/service-account.name: %[1]s}}
`

func (n *network) planServiceAccount(ctx context.Context, p *Plan, a serviceAccount, rotate bool) error {
	server := cmp.Or(n.values.APIServer, n.APIServer)
	if !isRemote(server) {
		return fmt.Errorf("the Nomad clients cannot reach %s: set podNetwork.apiServer to the URL of Kubernetes", server)
	}
	old, _, err := n.Nomad.Variables().Peek(translate.VariablePath(a.variable), query(ctx, netbridge))
	current, getErr := n.kube.CoreV1().Secrets(n.kubectl.Namespace).Get(ctx, a.name, metav1.GetOptions{})
	upToDate := old != nil && old.Items["server"] == server && old.Items["token"] == string(current.Data["token"])
	if err = cmp.Or(err, errorOf(exists(getErr))); err != nil {
		return err
	} else if upToDate && !rotate {
		return n.planRole(ctx, p, a)
	}
	p.add("create the service account "+a.name+", and write its token to a Nomad Variable",
		a.rights+" The clients connect to "+server, func() error {
			cmd := n.kubectl.Command(ctx, "replace", "--force", "--filename=-")
			cmd.Stdin = strings.NewReader(fmt.Sprintf(serviceAccountObjects, a.name, a.role, n.kubectl.Namespace) + a.objects)
			if out, err := cmd.CombinedOutput(); err != nil {
				return fmt.Errorf("%w: %s", err, out)
			}
			name := "secret/" + a.name
			var secret corev1.Secret
			_, err := n.kubectl.Output(ctx, "wait", name, "--for=jsonpath={.data.token}")
			if err = cmp.Or(err, n.kubectl.get(ctx, &secret, name)); err != nil {
				return err
			}
			return n.writeVariable(ctx, a.variable, map[string][]byte{
				"server": []byte(server), "token": secret.Data["token"],
				"ca": base64.StdEncoding.AppendEncode(nil, secret.Data["ca.crt"]),
			})
		})
	return nil
}
