package doctor

// permission is a permission that nomad-kubelet needs in Kubernetes.
type permission struct {
	group, resource, sub, name, namespace string
	verbs                                 []string
	// breaks describes what fails if the permission is missing.
	breaks string
	// vital is true if a missing permission is reported as a failure instead of a warning.
	vital bool
	// perSite is true if each site has its own object of this name, or its own namespace.
	perSite bool
}

const (
	noPods    = "pods do not start"
	noNodes   = "virtual nodes are not registered or not updated"
	noVolumes = "kubectl nomad volume fails"
	noCallers = "nothing warns if the API server calls a Service whose pods are all on Nomad"
)

// permissions are the rules of deploy/kubernetes/rbac.yaml.
var permissions = []permission{
	{resource: "groups", name: "system:nodes", verbs: []string{"impersonate"}, breaks: noPods, vital: true},
	{resource: "nodes", verbs: []string{"get", "list", "watch", "create"}, breaks: noNodes, vital: true},
	{resource: "pods", verbs: []string{"get", "list", "watch"}, breaks: noPods, vital: true},
	{resource: "events", verbs: []string{"create", "patch"},
		breaks: "pods and nodes have no events"},
	{resource: "events", verbs: []string{"list"}, breaks: "doctor cannot say why some pods wait"},
	{resource: "configmaps", name: "extension-apiserver-authentication", verbs: []string{"get", "list", "watch"},
		breaks: "kubectl logs and exec are rejected"},
	{resource: "persistentvolumeclaims", verbs: []string{"get", "list", "watch", "update"},
		breaks: "pods with claims do not start, and claims of StorageClass nomad-host-volume stay Pending"},
	{resource: "persistentvolumeclaims", sub: "status", verbs: []string{"update"},
		breaks: "expanded claims keep their old capacity"},
	{resource: "persistentvolumes", verbs: []string{"get", "list", "watch", "create", "patch", "delete"},
		breaks: "pods with claims do not start, and claims of StorageClass nomad-host-volume stay Pending"},
	{group: "storage.k8s.io", resource: "storageclasses", verbs: []string{"get", "list", "watch"},
		breaks: "claims of StorageClass nomad-host-volume stay Pending"},
	{group: "storage.k8s.io", resource: "csidrivers", verbs: []string{"get"},
		breaks: "doctor cannot check the CSIDriver object"},
	{resource: "services", verbs: []string{"get", "list", "watch"},
		breaks: "pods get no environment variables for Services"},
	{group: "networking.k8s.io", resource: "networkpolicies", verbs: []string{"list", "watch"},
		breaks: "pods do not start without the pod network"},
	{group: "authentication.k8s.io", resource: "tokenreviews", verbs: []string{"create"},
		breaks: "kubectl logs and exec are rejected"},
	{group: "authorization.k8s.io", resource: "subjectaccessreviews", verbs: []string{"create"},
		breaks: "kubectl logs and exec are rejected"},
	{group: "certificates.k8s.io", resource: "certificatesigningrequests", verbs: []string{"list", "watch", "delete"},
		breaks: noVolumes},
	{group: "certificates.k8s.io", resource: "certificatesigningrequests", sub: "status", verbs: []string{"update"},
		breaks: noVolumes},
	{group: "certificates.k8s.io", resource: "signers", name: "nomad-kubelet.io/volume", verbs: []string{"sign"},
		breaks: noVolumes, perSite: true},
	{group: "apps", resource: "statefulsets", verbs: []string{"list"}, breaks: noVolumes},
	{group: "apps", resource: "deployments", verbs: []string{"list"}, breaks: noVolumes},
	{group: "batch", resource: "cronjobs", verbs: []string{"list"}, breaks: noVolumes},
	{group: "policy", resource: "poddisruptionbudgets", verbs: []string{"list", "watch"},
		breaks: "pods that wait for room on Nomad do not preempt"},
	{group: "batch", resource: "jobs", verbs: []string{"get"}, breaks: "pods of Jobs do not move off a full client"},
	{resource: "namespaces", name: "kube-system", verbs: []string{"get"},
		breaks: "the cluster ID is unknown, unless the configuration sets cluster"},
	{group: "node.k8s.io", resource: "runtimeclasses", verbs: []string{"get"},
		breaks: "doctor cannot check RuntimeClasses"},
	{group: "apps", resource: "daemonsets", verbs: []string{"list"}, breaks: "doctor cannot check DaemonSets"},
	{group: "admissionregistration.k8s.io", resource: "mutatingwebhookconfigurations", verbs: []string{"list"},
		breaks: noCallers},
	{group: "admissionregistration.k8s.io", resource: "validatingwebhookconfigurations", verbs: []string{"list"},
		breaks: noCallers},
	{group: "apiregistration.k8s.io", resource: "apiservices", verbs: []string{"list"}, breaks: noCallers},
	{group: "apiextensions.k8s.io", resource: "customresourcedefinitions", verbs: []string{"list"}, breaks: noCallers},
	{group: "networking.k8s.io", resource: "ingresses", verbs: []string{"list"},
		breaks: "nothing warns if the load balancer of an Ingress targets pods on Nomad"},
}

// configuredPermissions returns the permissions that depend on the configuration.
func (d *Doctor) configuredPermissions() []permission {
	list := []permission{{group: "coordination.k8s.io", resource: "leases", namespace: d.Config.LeaderElection.Namespace,
		verbs:  []string{"get", "create", "update"},
		breaks: "no replica becomes the leader, and no pod starts", vital: true}}
	write := []string{"patch", "update"}
	for _, n := range d.Config.VirtualNodes {
		names := []string{n.Name}
		if own := n.ClientNodeNames(); len(own) > 0 {
			// The chart grants the names in order, so the last one represents all.
			names = append(names, own[len(own)-1])
		}
		for _, name := range names {
			list = append(list, []permission{
				{resource: "users", name: "system:node:" + name, verbs: []string{"impersonate"}, breaks: noPods, vital: true},
				{resource: "nodes", name: name, verbs: write, breaks: noNodes, vital: true},
				{resource: "nodes", sub: "status", name: name, verbs: write, breaks: noNodes, vital: true},
			}...)
			if n.NodePerClient {
				list = append(list, deleteNode(name))
			}
		}
	}
	return list
}

func deleteNode(name string) permission {
	return permission{resource: "nodes", name: name, verbs: []string{"delete"}, breaks: "retired Nodes stay"}
}
