package doctor

// permission is a permission that nomad-kubelet needs in Kubernetes.
type permission struct {
	group, resource, sub, name, namespace string
	verbs                                 []string
	// breaks describes what fails if the permission is missing.
	breaks string
	// vital is true if a missing permission is reported as a failure instead of a warning.
	vital bool
}

// permissions are the rules of deploy/kubernetes/rbac.yaml.
var permissions = []permission{
	{resource: "nodes", verbs: []string{"get", "list", "watch", "create", "patch", "update"},
		breaks: "virtual nodes are not registered or not updated", vital: true},
	{resource: "nodes", sub: "status", verbs: []string{"patch", "update"},
		breaks: "virtual nodes do not become Ready", vital: true},
	{resource: "pods", verbs: []string{"get", "list", "watch", "delete"},
		breaks: "pods do not start, or stay Terminating", vital: true},
	{resource: "pods", sub: "status", verbs: []string{"patch"},
		breaks: "pods stay Pending although they run", vital: true},
	{resource: "events", verbs: []string{"create", "patch"},
		breaks: "pods and nodes have no events"},
	{resource: "configmaps", verbs: []string{"get", "list", "watch"},
		breaks: "pods that use ConfigMaps do not start", vital: true},
	{resource: "secrets", verbs: []string{"get", "list", "watch"},
		breaks: "pods that use Secrets do not start", vital: true},
	{resource: "persistentvolumeclaims", verbs: []string{"get", "list", "watch", "update"},
		breaks: "pods with claims do not start, and claims of StorageClass nomad-host-volume stay Pending"},
	{resource: "persistentvolumes", verbs: []string{"get", "list", "watch", "create", "patch", "delete"},
		breaks: "pods with claims do not start, and claims of StorageClass nomad-host-volume stay Pending"},
	{group: "storage.k8s.io", resource: "storageclasses", verbs: []string{"get", "list", "watch"},
		breaks: "claims of StorageClass nomad-host-volume stay Pending"},
	{group: "storage.k8s.io", resource: "csidrivers", verbs: []string{"get"},
		breaks: "doctor cannot check the CSIDriver object"},
	{resource: "services", verbs: []string{"get", "list", "watch"},
		breaks: "pods get no environment variables for Services"},
	{group: "networking.k8s.io", resource: "networkpolicies", verbs: []string{"list", "watch"},
		breaks: "no event warns that a pod's NetworkPolicies are not enforced"},
	{resource: "serviceaccounts", sub: "token", verbs: []string{"create"},
		breaks: "pods with a service account token do not start", vital: true},
	{group: "authentication.k8s.io", resource: "tokenreviews", verbs: []string{"create"},
		breaks: "kubectl logs and exec are rejected"},
	{group: "authorization.k8s.io", resource: "subjectaccessreviews", verbs: []string{"create"},
		breaks: "kubectl logs and exec are rejected"},
	{group: "certificates.k8s.io", resource: "certificatesigningrequests",
		verbs:  []string{"create", "get", "list", "watch"},
		breaks: "kubelet.serverTLSBootstrap requests no certificate"},
	{resource: "namespaces", name: "kube-system", verbs: []string{"get"},
		breaks: "the cluster ID is unknown, unless the configuration sets cluster"},
	{group: "coordination.k8s.io", resource: "leases", namespace: "kube-node-lease",
		verbs:  []string{"get", "create", "update"},
		breaks: "virtual nodes become NotReady, and their pods are evicted", vital: true},
	{group: "node.k8s.io", resource: "runtimeclasses", verbs: []string{"get"},
		breaks: "doctor cannot check RuntimeClasses"},
	{group: "apps", resource: "daemonsets", verbs: []string{"list"}, breaks: "doctor cannot check DaemonSets"},
}

func (d *Doctor) electionPermissions() []permission {
	return []permission{{group: "coordination.k8s.io", resource: "leases", namespace: d.Config.LeaderElection.Namespace,
		verbs:  []string{"get", "create", "update"},
		breaks: "no replica becomes the leader, and no pod starts", vital: true}}
}
