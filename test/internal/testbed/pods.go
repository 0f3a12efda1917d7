package testbed

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// Namespace has the pods that a benchmark times.
const Namespace = metav1.NamespaceDefault

// printEngine prints the versions of Docker, containerd and runc, because the results depend on them.
func (c *Cluster) printEngine() {
	if !c.Running(devcluster.Docker) {
		return
	}
	docker, err := client.New(client.WithHost(c.DockerHost()))
	c.Must(err)
	defer docker.Close()
	version, err := docker.ServerVersion(c.TB.Context(), client.ServerVersionOptions{})
	c.Must(err)
	for _, part := range version.Components {
		fmt.Printf("%s: %s\n", strings.ToLower(part.Name), part.Version)
	}
}

func (c *Cluster) see(x any) {
	pod := x.(*corev1.Pod)
	if slices.ContainsFunc(pod.Status.Conditions, func(k corev1.PodCondition) bool {
		return k.Type == corev1.PodReady && k.Status == corev1.ConditionTrue
	}) {
		c.readyAt.LoadOrStore(pod.UID, time.Now())
	}
}

func (c *Cluster) watchPods() {
	pods := coreinformers.NewPodInformer(c.Kube, Namespace, 0, nil)
	_, err := pods.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: c.see, UpdateFunc: func(_, x any) { c.see(x) }})
	c.Must(err)
	go pods.RunWithContext(c.TB.Context())
	cache.WaitForCacheSync(c.TB.Context().Done(), pods.HasSynced)
}

// Pod returns an idle pod that is bound to a Node.
func Pod(node string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "idle-"},
		Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{
			Name: "c", Image: "busybox:1.36", Command: []string{"sh", "-c", "trap exit TERM; sleep 1d & wait"},
		}}},
	}
}

// Run creates pods at once, and sets their names. It returns the time until all are Ready.
func (c *Cluster) Run(pods ...*corev1.Pod) (took time.Duration) {
	c.TB.Helper()
	c.watch.Do(c.watchPods)
	begin := time.Now()
	var g errgroup.Group
	for _, pod := range pods {
		g.Go(func() error {
			created, err := c.Kube.CoreV1().Pods(Namespace).Create(c.TB.Context(), pod, metav1.CreateOptions{})
			pod.ObjectMeta = created.ObjectMeta
			return err
		})
	}
	c.Must(g.Wait())
	for _, pod := range pods {
		c.Await("pod "+pod.Name+" is Ready", func() bool {
			at, ok := c.readyAt.Load(pod.UID)
			if ok {
				took = max(took, at.(time.Time).Sub(begin))
			}
			return ok
		})
	}
	return took
}
