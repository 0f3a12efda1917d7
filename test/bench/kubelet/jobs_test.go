package kubelet

import (
	"crypto/rand"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// plainJobs times the start of n jobs that use only Nomad, Docker and the network of the pods, without log collection.
// No pod with a pause container can start with less work.
func (c bench) plainJobs(n int) time.Duration {
	c.clear()
	time.Sleep(wait.Jitter(time.Second, 1)) // as for pods
	took, stop := c.startJobs(n)
	stop()
	return took
}

func (c bench) startJobs(n int) (took time.Duration, stop func()) {
	container := testbed.Pod("").Spec.Containers[0]
	ids := make([]string, n)
	begin := time.Now()
	var g errgroup.Group
	for i := range ids {
		ids[i] = "plain-" + rand.Text()
		task := api.NewTask("c", "docker").SetConfig("image", container.Image).SetConfig("entrypoint", container.Command).
			Require(&api.Resources{CPU: new(20), MemoryMB: new(32)})
		task.LogConfig = &api.LogConfig{Disabled: new(true)}
		group := api.NewTaskGroup("g", 1).AddTask(task)
		group.Networks = []*api.NetworkResource{{Mode: string(translate.NetworkNetbridge)}}
		g.Go(func() error {
			_, _, err := c.Nomad.Jobs().Register(&api.Job{ID: &ids[i], TaskGroups: []*api.TaskGroup{group}}, nil)
			return err
		})
	}
	c.Must(g.Wait())
	await := func(id, status string) (task *api.TaskState) {
		c.Await("job "+id+" is "+status, func() bool {
			allocs, _, err := c.Nomad.Jobs().Allocations(id, false, nil)
			c.Must(err)
			if len(allocs) == 0 || allocs[0].ClientStatus != status {
				return false
			}
			task = allocs[0].TaskStates["c"]
			return true
		})
		return task
	}
	for _, id := range ids {
		took = max(took, await(id, api.AllocClientStatusRunning).StartedAt.Sub(begin))
	}
	return took, func() {
		for _, id := range ids {
			_, _, err := c.Nomad.Jobs().Deregister(id, true, nil)
			c.Must(err)
		}
		for _, id := range ids {
			await(id, api.AllocClientStatusComplete)
		}
	}
}
