package autoscale

import (
	"strings"
	"sync"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// The Nomad Autoscaler removes a client in two steps. Each client with data has an idle job against each of them, and
// both also work while nomad-kubelet or the agent is down.
//
//  1. It chooses an eligible client that runs only system jobs. The keeper is a service.
//  2. It drains the client, and waits until no allocation runs there (api.Nodes.MonitorDrain). The guard is a system
//     job that goes on running when Nomad stops it, until nomad-kubelet releases it.

const (
	keeperPrefix = "nomad-kubelet-keep-"
	guardSuffix  = "-guard"
)

// KeeperPrefix returns the start of the IDs of a cluster's keepers and guards. The ID of the client follows.
func KeeperPrefix(cluster string) string { return keeperPrefix + cluster + "-" }

// IsKeeper reports whether a job is a keeper or a guard, of any cluster. To stop it, set NoShutdownDelay.
func IsKeeper(jobID string) bool { return strings.HasPrefix(jobID, keeperPrefix) }

func keeperJob(cluster, client string, n translate.NodeProfile) *api.Job {
	n.Priority = 0 // the default: with that of the pods, any job might evict the protection of the data
	job := translate.GrowthJob(&corev1.Pod{}, client, podsize.Reservation{}, translate.Inputs{Cluster: cluster, Node: n})
	id := KeeperPrefix(cluster) + client
	job.ID, job.Name = &id, &id
	job.UI.Description = "Keeps autoscalers from removing a client that has the data of a PersistentVolume."
	job.TaskGroups[0].EphemeralDisk.SizeMB = new(10) // with another size, Nomad would replace the running ones
	// It must not wait for the agent. Without the agent's image, it stays pending, which protects as well.
	job.Constraints = []*api.Constraint{{LTarget: "${node.unique.id}", Operand: "=", RTarget: client}}
	return job
}

func guardJob(cluster, client string, n translate.NodeProfile) *api.Job {
	job := keeperJob(cluster, client, n)
	id, group := *job.ID+guardSuffix, job.TaskGroups[0]
	job.ID, job.Name, job.Type = &id, &id, new(api.JobTypeSystem)
	job.UI.Description = "Keeps autoscalers from finishing the drain of a client with data. Stop it with -no-shutdown-delay."
	group.ReschedulePolicy, group.Migrate = nil, nil
	group.Tasks[0].ShutdownDelay = distantDeadline
	return job
}

// keeperSize is the size of both jobs.
var keeperSize = sync.OnceValue(func() size {
	s := podSize(&corev1.Pod{}, keeperJob("", "", translate.NodeProfile{}))
	s.milliCPU, s.memoryMB, s.diskMB = 2*s.milliCPU, 2*s.memoryMB, 2*s.diskMB
	return s
})

// Jobs returns those that protect the data of a client.
func Jobs(cluster, client string, n translate.NodeProfile) []*api.Job {
	return []*api.Job{keeperJob(cluster, client, n), guardJob(cluster, client, n)}
}
