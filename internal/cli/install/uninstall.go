package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/progress"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/abandoned"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/allocgc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/autoscale"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/configguard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/gpu"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/accelerator"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Uninstall returns the steps that drain the virtual nodes, stop nomad-kubelet, and delete its objects in Kubernetes
// and Nomad. The steps do not delete PersistentVolumes or anything that other Kubernetes clusters use. Helm deletes the
// rest of the chart.
//
// A drain works only if nomad-kubelet is ready. If force is true, the steps skip the drain and delete the jobs
// directly.
func (c *Clusters) Uninstall(ctx context.Context, values string, force bool) (p Plan, err error) {
	v, err := c.readValues(values)
	if err != nil {
		return nil, err
	}
	cfg := v.config
	if err := c.kubectl.useSite(ctx, cfg.Site); err != nil {
		return nil, err
	}
	cluster := cmp.Or(cfg.Cluster, cfg.Site.Cluster(c.id))
	fromKubernetes := c.id
	running, err := c.isRunning(ctx, cfg)
	if err = cmp.Or(err, c.useClusterID(ctx, cfg)); err != nil {
		return nil, err
	}
	here, err := c.isInstalledHere(ctx, cfg, fromKubernetes)
	if err != nil {
		return nil, err
	}
	err = cmp.Or(c.planWebhookRemoval(ctx, &p), c.planDrain(ctx, &p, cfg, running && !force),
		c.planAccessRemoval(ctx, &p, c.aclName()),
		c.planJobRemoval(ctx, &p, cluster, running || force), c.planNetworkRemoval(ctx, &p, cluster, v, force))
	if !here && (err != nil || len(p) > 0) { // a finished uninstallation can be repeated
		return nil, fmt.Errorf("%s is for the cluster with the ID %s, which is not installed in this kubectl context: "+
			"select that cluster with --context. If it is gone for good, use a cluster without nomad-kubelet, and "+
			"first run nomad-setup --rotate --apply there", values, cluster)
	}
	if err != nil || len(p) == 0 {
		return p, err
	}
	if err := checkSandboxes(ctx, c.kube, cfg.Site); err != nil {
		return nil, err
	}
	down, err := readDownNodes(ctx, c.kube)
	if len(down) > 0 {
		c.Warnings = append(c.Warnings, "These regular nodes are not Ready: "+some(down)+
			"\nOur pods there are deleted without a wait, and stop when their node is back.")
	}
	return p, err
}

// lostClients returns the names of the clients of the virtual nodes to which Nomad has no contact.
func (c *Clusters) lostClients(ctx context.Context, cfg *config.Config) (names []string, err error) {
	clients, _, err := c.Nomad.Nodes().List(query(ctx, ""))
	for _, n := range clients {
		lost := n.Status == api.NodeStatusDown || n.Status == api.NodeStatusDisconnected
		if lost && slices.ContainsFunc(cfg.VirtualNodes, clientRoom{NodeListStub: n}.isIn) {
			names = append(names, printable.Line(n.Name))
		}
	}
	return names, err
}

func (c *Clusters) planDrain(ctx context.Context, p *Plan, cfg *config.Config, drain bool) error {
	all, err := c.kube.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: c.kubectl.ownNodes()})
	if err != nil {
		return err
	}
	var nodes []string
	for _, n := range all.Items {
		if !slices.ContainsFunc(cfg.VirtualNodes, func(vn config.VirtualNode) bool { return vn.HasNode(n.Name) }) {
			return fmt.Errorf("virtual node %s is not in the values file, and cannot be drained: "+
				"if it is no longer needed, run kubectl delete node %[1]s", n.Name)
		}
		nodes = append(nodes, n.Name)
	}
	if drain && len(nodes) > 0 {
		args := append([]string{"drain", "--ignore-daemonsets", "--delete-emptydir-data", "--force"}, nodes...)
		lost, err := c.lostClients(ctx, cfg)
		if err != nil {
			return err
		}
		if len(lost) > 0 { // nobody can confirm the end of their pods
			args = append(args, "--skip-wait-for-delete-timeout=30")
			c.Warnings = append(c.Warnings, "Nomad has lost these clients: "+some(lost)+
				"\nThe drain gives up on a pod 30 seconds after its grace period. If such a machine still runs, turn it off:"+
				"\nits pods would run beside their replacements.")
		}
		cmd := c.kubectl.Command(ctx, args...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr // shows why the drain waits
		p.add("drain Node "+strings.Join(nodes, ", "),
			"This deletes all pods on Nomad. It waits for PodDisruptionBudgets.", func() error {
				progress.Waiting(ctx, "some pods have not ended: kubectl nomad pods lists them")
				return cmd.Run()
			})
	}
	// Delete the Deployment first. Otherwise, nomad-kubelet would still run, and would register the deleted Nodes
	// again.
	objects := []string{
		"deployment/" + Name, "lease/" + cfg.LeaderElection.Name, "lease/" + configguard.Lease(cfg),
		"secret/" + secretName, "configmap/" + setupCopy,
	}
	for _, name := range nodes {
		objects = append(objects, "node/"+name)
	}
	return c.planDelete(ctx, p, objects...)
}

// planDelete plans to delete Kubernetes objects in the given order. Each step waits until the object's pods end.
func (c *Clusters) planDelete(ctx context.Context, p *Plan, objects ...string) error {
	found, err := c.kubectl.Output(ctx, append([]string{"get", "--ignore-not-found", "-o=name"}, objects...)...)
	for object := range strings.FieldsSeq(string(found)) {
		p.add("delete "+object, "", func() error { return c.deleteWithPods(ctx, object) })
	}
	return err
}

func (c *Clusters) deleteWithPods(ctx context.Context, object string) error {
	if _, err := c.kubectl.Output(ctx, "delete", "--cascade=foreground", "--ignore-not-found", "--wait=false", object); err != nil {
		return err
	}
	return poll(ctx, 5*time.Minute, func() error {
		// An object without the timestamp is a new one.
		deleted, err := c.kubectl.Output(ctx, "get", "--ignore-not-found", "-o=jsonpath={.metadata.deletionTimestamp}", object)
		if err != nil || len(deleted) == 0 {
			return err
		}
		ending, err := c.releasePods(ctx)
		if len(ending) > 0 {
			return fmt.Errorf("%s: if that lasts, run kubectl delete pod --force", some(ending))
		}
		return cmp.Or(err, errors.New("it still has a finalizer"))
	})
}

// isRunning reports whether nomad-kubelet has a ready replica. Without one, the virtual nodes cannot be drained.
//
// isRunning returns an error if the installation does not match the user's input: the Kubernetes namespace, the cluster
// ID and the virtual nodes. With wrong input, Uninstall could miss some nodes, and kill their pods without a drain.
func (c *Clusters) isRunning(ctx context.Context, cfg *config.Config) (bool, error) {
	d, err := c.deployment(ctx)
	if d == nil {
		return false, err
	}
	installed, err := c.kubectl.installed(ctx)
	same := func(a, b config.VirtualNode) bool {
		return a.Namespace == b.Namespace && slices.Equal(a.NodeNames(), b.NodeNames())
	}
	derived := cfg.Site.Cluster(c.id)
	if err == nil && (cmp.Or(installed.Cluster, derived) != cmp.Or(cfg.Cluster, derived) ||
		!slices.EqualFunc(installed.VirtualNodes, cfg.VirtualNodes, same)) {
		err = errors.New("the values file does not match the installation: use the output of helm get values -o yaml")
	}
	return d.Status.ReadyReplicas > 0, err
}

// remainder describes what stays in Nomad after this cluster's jobs and Variables are deleted.
type remainder struct {
	// namespaces has the Nomad namespaces that are not empty.
	namespaces map[string]bool
	// hasAgent is true if the agent's job exists.
	hasAgent bool
	// otherPods is true if another Kubernetes cluster has pods on this Nomad cluster.
	otherPods bool
}

// planOwnJobRemoval adds the steps that delete this cluster's Nomad jobs and Variables.
func (c *Clusters) planOwnJobRemoval(ctx context.Context, p *Plan, cluster string, mayDeletePods bool) (
	remainder, error) {
	rest := remainder{namespaces: map[string]bool{}}
	jobs, _, jobsErr := c.Nomad.Jobs().List(query(ctx, "*"))
	variables, _, variablesErr := c.Nomad.Variables().List(query(ctx, "*"))
	ours := func(jobID string) bool {
		_, _, ok := translate.Owner(cluster, jobID)
		return ok
	}
	for _, j := range jobs {
		switch {
		case ours(j.ID) && !mayDeletePods:
			return rest, fmt.Errorf("pod %s has a Nomad job, but no ready nomad-kubelet can drain it: "+
				"to delete all pods without a drain, add --force", j.Name)
		case ours(j.ID):
			p.add("delete the Nomad job of pod "+j.Name, "", func() error { return c.purge(ctx, j.Namespace, j.ID) })
		case strings.HasPrefix(j.ID, accelerator.JobIDPrefix(cluster)), strings.HasPrefix(j.ID, nomadclients.HoldPrefix(cluster)),
			strings.HasPrefix(j.ID, autoscale.KeeperPrefix(cluster)):
			p.add("delete Nomad job "+j.ID, "", func() error { return c.purge(ctx, j.Namespace, j.ID) })
		case j.ID == agentapi.Job && j.Namespace == agentapi.Namespace:
			rest.hasAgent = true
		default:
			rest.namespaces[j.Namespace], rest.otherPods = true, rest.otherPods || podJob.MatchString(j.ID)
		}
	}
	for _, v := range variables {
		if !ours(strings.TrimPrefix(v.Path, translate.VariablePath(""))) &&
			!strings.HasPrefix(v.Path, reservation.Prefix(cluster)) && !strings.HasPrefix(v.Path, abandoned.Prefix(cluster)) {
			rest.namespaces[v.Namespace] = true
			continue
		}
		p.add("delete Nomad Variable "+v.Path, "",
			func() error { return errorOf(c.Nomad.Variables().Delete(v.Path, write(ctx, v.Namespace))) })
	}
	return rest, cmp.Or(jobsErr, variablesErr)
}

// planJobRemoval adds the steps that delete this cluster's Nomad jobs and Variables. If no other Kubernetes cluster
// uses Nomad, the steps also delete the agent's job and our empty Nomad namespaces.
func (c *Clusters) planJobRemoval(ctx context.Context, p *Plan, cluster string, mayDeletePods bool) error {
	rest, err := c.planOwnJobRemoval(ctx, p, cluster, mayDeletePods)
	policies, _, policiesErr := c.Nomad.ACLPolicies().List(query(ctx, ""))
	volumes, _, volumesErr := c.Nomad.CSIVolumes().List(query(ctx, "*"))
	if err := cmp.Or(err, policiesErr, volumesErr); err != nil {
		return err
	}
	if mayDeletePods && len(*p) > 0 {
		// Pods that tolerate all taints can start even after `kubectl drain`. So list the Nomad jobs again when this
		// step runs.
		p.add("delete the Nomad jobs of pods that have started meanwhile", "", func() error {
			var late Plan
			_, err := c.planOwnJobRemoval(ctx, &late, cluster, true)
			return cmp.Or(err, late.Run(io.Discard, true))
		})
	}
	if rest.hasAgent && len(*p) > 0 {
		p.add("delete the logs of the pods on the clients", "", func() error { return c.releaseLogs(ctx, cluster) })
	}
	if rest.otherPods || slices.ContainsFunc(policies, func(p *api.ACLPolicyListStub) bool {
		return p.Description == description && p.Name != c.aclName()
	}) {
		return nil
	}
	// Nomad refuses to delete a namespace that has volumes.
	for _, v := range volumes {
		rest.namespaces[v.Namespace] = true
	}
	hostVolumes, _, _ := c.Nomad.HostVolumes().List(nil, query(ctx, "*")) // may fail before Nomad 1.10, which has none
	for _, v := range hostVolumes {
		rest.namespaces[v.Namespace] = true
	}
	if rest.hasAgent {
		p.add("delete Nomad job "+agentapi.Job, "No other Kubernetes cluster uses it.",
			func() error {
				return c.removeAgents(ctx, agentapi.Namespace, agentapi.Job, append(slices.Concat(vmdefinition.AbilityKeys(), gpu.MetaKeys()),
					translate.AgentMeta, podmount.Meta,
					autoscale.ScaledMeta, string(readiness.Agent), string(readiness.Runtime), string(readiness.Sandbox),
					string(readiness.VMPod), string(readiness.Namespaces), podns.UsersMeta,
					string(readiness.Network), readiness.IDMeta, readiness.NamespacesPrefix+cluster)...)
			})
	}
	namespaces, _, err := c.Nomad.Namespaces().List(query(ctx, ""))
	for _, ns := range namespaces {
		if ns.Description == description && !rest.namespaces[ns.Name] {
			p.add("delete Nomad namespace "+ns.Name, "",
				func() error { return errorOf(c.Nomad.Namespaces().Delete(ns.Name, write(ctx, ""))) })
		}
	}
	return err
}

// podJob matches the [translate.JobID] of any Kubernetes cluster.
var podJob = regexp.MustCompile(`^k8s-[a-z0-9]+-[0-9a-f-]{36}$`)

// purge deletes a job, and waits until its tasks have ended. It then makes the clients delete the files of the tasks.
func (c *Clusters) purge(ctx context.Context, namespace, id string) error {
	_, _, err := c.Nomad.Jobs().Info(id, query(ctx, namespace))
	if ok, err := exists(err); !ok {
		return err // nil if the job is already gone, for example after the drain
	}
	o := &api.DeregisterOptions{Purge: true, NoShutdownDelay: autoscale.IsKeeper(id)}
	if _, _, err := c.Nomad.Jobs().DeregisterOpts(id, o, write(ctx, namespace)); err != nil {
		return err
	}
	progress.Waiting(ctx, "its tasks have not ended: nomad alloc status -namespace "+namespace)
	return allocgc.Stopped(ctx, c.Nomad, namespace, id)
}

// removeAgents deletes a system job, and then deletes metaKeys from the metadata of the clients that ran the job.
func (c *Clusters) removeAgents(ctx context.Context, namespace, job string, metaKeys ...string) error {
	meta := map[string]*string{}
	for _, key := range metaKeys {
		meta[key] = nil
	}
	allocs, _, err := c.Nomad.Jobs().Allocations(job, false, query(ctx, namespace))
	if err == nil {
		err = c.purge(ctx, namespace, job)
	}
	if err != nil {
		return err
	}
	clients, _, err := c.Nomad.Nodes().List(query(ctx, ""))
	for _, a := range allocs {
		// The allocation of a system job stays "running" on a disconnected client.
		reachable := func(n *api.NodeListStub) bool { return n.ID == a.NodeID && n.Status == api.NodeStatusReady }
		if a.ClientStatus == api.AllocClientStatusRunning && slices.ContainsFunc(clients, reachable) {
			unset := &api.NodeMetaApplyRequest{NodeID: a.NodeID, Meta: meta}
			err = errors.Join(err, errorOf(c.Nomad.Nodes().Meta().Apply(unset, query(ctx, ""))))
		}
	}
	return err
}

// planAccessRemoval plans to delete the Nomad tokens and the Nomad policy with this name.
func (c *Clusters) planAccessRemoval(ctx context.Context, p *Plan, name string) error {
	tokens, _, err := c.Nomad.ACLTokens().List(query(ctx, ""))
	if err != nil {
		return err
	}
	for _, t := range tokens {
		if t.Name == name {
			p.add("delete the Nomad token with accessor ID "+t.AccessorID, "",
				func() error { return errorOf(c.Nomad.ACLTokens().Delete(t.AccessorID, write(ctx, ""))) })
		}
	}
	_, _, err = c.Nomad.ACLPolicies().Info(name, query(ctx, ""))
	ok, err := exists(err)
	if ok {
		p.add("delete Nomad policy "+name, "",
			func() error { return errorOf(c.Nomad.ACLPolicies().Delete(name, write(ctx, ""))) })
	}
	return err
}
