package bench

import (
	"fmt"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
)

const (
	initGoal = 100 * time.Millisecond
	mainGoal = 500 * time.Millisecond
)

// chain has the names of three init containers and the main container.
var chain = []string{"i1", "i2", "i3", "c"}

// chainCommand marks the start and the end of a container.
func chainCommand(name string) []string {
	return []string{"sh", "-c", fmt.Sprintf(": > /marks/%[1]s.start; sleep 0.5; : > /marks/%[1]s.end", name)}
}

// BenchmarkInitContainers measures the time from the end of a container to the start of the next. The baseline is
// Docker alone, with containers that are created in advance.
func BenchmarkInitContainers(b *testing.B) {
	var inits, mains, direct []time.Duration
	for range 10 {
		gaps := cluster.podGaps(b)
		inits, mains = append(inits, gaps[:2]...), append(mains, gaps[2])
		direct = append(direct, cluster.dockerGaps(b)...)
	}
	baseline := "docker wait, then docker start: " + spread(direct)
	report.Goal(b, "init container to the next", spread(inits), baseline,
		"median at most "+ms(initGoal), figures.Median(inits) <= initGoal)
	report.Goal(b, "last init container to the main container", spread(mains), baseline,
		"median at most "+ms(mainGoal), figures.Median(mains) <= mainGoal)
}

func (tc *testCluster) podGaps(b *testing.B) []time.Duration {
	ns, m, p := tc.namespace(b), tc.marks(b), pod("chain")
	m.mount(p)
	var all []corev1.Container
	for _, name := range chain {
		c := p.Spec.Containers[0]
		c.Name, c.Command = name, chainCommand(name)
		all = append(all, c)
	}
	p.Spec.InitContainers, p.Spec.Containers = all[:3], all[3:]
	p.Spec.Containers[0].Command[2] += "; trap 'exit 0' TERM; sleep 36000 & wait"
	_, err := tc.kube.CoreV1().Pods(ns).Create(b.Context(), p, metav1.CreateOptions{})
	must(b, err)
	gaps := m.gaps(b)
	must(b, tc.removePods(b.Context(), ns))
	return gaps
}

func (tc *testCluster) dockerGaps(b *testing.B) []time.Duration {
	ctx, m := b.Context(), tc.marks(b)
	docker, err := client.New(client.WithHost(tc.DockerHost()))
	must(b, err)
	defer docker.Close()
	var ids []string
	for _, name := range chain {
		created, err := docker.ContainerCreate(ctx, client.ContainerCreateOptions{
			Config:     &container.Config{Image: image, Cmd: chainCommand(name), NetworkDisabled: true},
			HostConfig: &container.HostConfig{Binds: []string{string(m) + ":/marks"}},
		})
		must(b, err)
		defer docker.ContainerRemove(ctx, created.ID, client.ContainerRemoveOptions{Force: true})
		ids = append(ids, created.ID)
	}
	for _, id := range ids {
		_, err := docker.ContainerStart(ctx, id, client.ContainerStartOptions{})
		must(b, err)
		wait := docker.ContainerWait(ctx, id, client.ContainerWaitOptions{})
		select {
		case <-wait.Result:
		case err := <-wait.Error:
			b.Fatal(err)
		}
	}
	return m.gaps(b)
}

// gaps waits for the last container of the chain, and returns the times between the containers.
func (m marks) gaps(b *testing.B) (gaps []time.Duration) {
	at, err := m.await(b.Context(), oneTimeout, []string{"c.end"})
	must(b, err)
	for i, next := range chain[1:] {
		gaps = append(gaps, at[next+".start"].Sub(at[chain[i]+".end"]))
	}
	return gaps
}
