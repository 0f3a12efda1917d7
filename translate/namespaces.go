package translate

import (
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

// layoutNamespaces is [LayoutInputs] without a pause container. The agent creates and connects the pod's namespaces.
const layoutNamespaces = 3

// ownUsers reports whether a pod asks for a user namespace.
func ownUsers(pod *corev1.Pod) bool { return !ptr.Deref(pod.Spec.HostUsers, true) }

// whyNomadsNetwork returns what keeps a pod from [layoutNamespaces], with the fix, or "".
func whyNomadsNetwork(pod *corev1.Pod, node *NodeProfile) string {
	spec, class := &pod.Spec, ptr.Deref(pod.Spec.RuntimeClassName, "")
	hostPort := func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool { return p.HostPort != 0 })
	}
	switch runtime, known := node.Runtimes[class]; {
	case known && (runtime.Driver != DriverDocker || runtime.Sandbox || runtime.VMPod):
		return fmt.Sprintf("works only with runc, and not in the runtime %q: remove hostUsers: false", class)
	case node.Network != NetworkNetbridge:
		return "requires the pod network: install it, or remove hostUsers: false"
	case len(runtime.Config) > 0:
		return fmt.Sprintf("does not work with virtualNodes[].runtimes[%q].config: use a RuntimeClass without it", class)
	case spec.HostNetwork:
		return "does not work with hostNetwork: remove one of them"
	case isTrue(spec.ShareProcessNamespace):
		return "does not work with shareProcessNamespace: remove one of them, or give kubectl debug --share-processes=false"
	case slices.ContainsFunc(spec.Containers, hostPort) || slices.ContainsFunc(spec.InitContainers, hostPort):
		return "does not work with a hostPort: use a Service, or remove hostUsers: false"
	case memoryVolumes(pod) > mostMemoryVolumes:
		return fmt.Sprintf("works with at most %d emptyDir volumes in memory: use fewer, with subPath", mostMemoryVolumes)
	}
	return ""
}

// mostMemoryVolumes bounds the mounts that a pod adds to its client. A pause container has a table of its own for them.
const mostMemoryVolumes = 8

func memoryVolumes(pod *corev1.Pod) (n int) {
	for _, v := range pod.Spec.Volumes {
		if v.EmptyDir != nil && v.EmptyDir.Medium != corev1.StorageMediumDefault {
			n++
		}
	}
	return n
}

// agentNamespaces returns the namespaces that the agent creates for the pod.
func (b *builder) agentNamespaces() podns.Kind {
	switch {
	case b.in.Layout < layoutNamespaces:
		return ""
	case ownUsers(b.pod):
		return podns.Users
	}
	return podns.Network
}

// checkUsers checks hostUsers, and keeps a pod with a user namespace on the clients that can run it.
func (b *builder) checkUsers() {
	const field = "spec.hostUsers"
	switch why := whyNomadsNetwork(b.pod, &b.in.Node); {
	case !ownUsers(b.pod):
	case why != "":
		b.reject(field, "false %s", why)
	case b.agentNamespaces() == "":
		b.reject(field, "false requires a job of layout %d, which needs the agent", layoutNamespaces)
	default:
		b.constrain(api.Constraint{LTarget: "${meta." + podns.UsersMeta + "}", Operand: "=", RTarget: podns.UsersReady})
	}
}

// inUserNamespace handles the settings of a container that depend on hostUsers.
func (b *builder) inUserNamespace(c *container) {
	field, own := c.path+".securityContext.", firstSet(c.SecurityContext)
	if nonDefault(own.ProcMount, corev1.DefaultProcMount) {
		if c.runtimeSpec.UnmaskedProc = ownUsers(b.pod) && *own.ProcMount == corev1.UnmaskedProcMount; !c.runtimeSpec.UnmaskedProc {
			b.reject(field+"procMount", "%s requires hostUsers: false: set that, or use Default", *own.ProcMount)
		}
	}
	if !ownUsers(b.pod) {
		return
	}
	check := func(field string, id int64) {
		if id >= podns.IDs {
			b.reject(field, "%d does not exist with hostUsers: false: use an ID below %d", id, podns.IDs)
		}
	}
	pod := firstSet(b.pod.Spec.SecurityContext)
	check(field+"runAsUser", firstSet(b.userOf(c)))
	check(field+"runAsGroup", firstSet(b.groupOf(c)))
	check("spec.securityContext.fsGroup", firstSet(pod.FSGroup))
	for _, id := range pod.SupplementalGroups {
		check("spec.securityContext.supplementalGroups", id)
	}
}
