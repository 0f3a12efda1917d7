// Package testbed starts a local cluster for a benchmark below test/bench, and times pods on it.
package testbed

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"github.com/moby/moby/client"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/wait"
	coreinformers "k8s.io/client-go/informers/core/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

const (
	// Namespace has the pods.
	Namespace = metav1.NamespaceDefault
	// Bin is the directory of the programs.
	Bin = "../../../bin"
)

// Cluster is a running cluster. Its methods end the benchmark if they fail.
type Cluster struct {
	*devcluster.Cluster
	TB    testing.TB
	Kube  *kubernetes.Clientset
	Nomad *api.Client
	// readyAt maps the UID of a pod to the time.Time at which a watch has first shown it as Ready.
	readyAt sync.Map
}

// Up starts a cluster, which ends with the benchmark. The logs stay after a failure.
func Up(tb testing.TB, o devcluster.Options) *Cluster {
	c := &Cluster{TB: tb}
	dir, err := os.MkdirTemp("", "nkbench")
	c.Must(err)
	o.Dir, o.BinDir = dir, cmp.Or(o.BinDir, Bin)
	c.Must(devcluster.Prerequisites(tb.Context(), o, true, os.Stdout))
	if c.Cluster, err = devcluster.Up(tb.Context(), o); c.Cluster != nil {
		tb.Cleanup(func() {
			if c.Must(c.Down(context.Background())); tb.Failed() {
				tb.Log("the logs are in", filepath.Join(dir, "logs"))
			} else {
				c.Must(devcluster.RemoveAll(dir))
			}
		})
	}
	c.Must(err)
	c.printEngine()
	config, err := c.RESTConfig()
	c.Must(err)
	config.QPS, config.ContentType = -1, runtime.ContentTypeProtobuf
	c.Kube = kubernetes.NewForConfigOrDie(config)
	c.Nomad, err = c.NomadClient()
	c.Must(err)
	pods := coreinformers.NewPodInformer(c.Kube, Namespace, 0, nil)
	_, err = pods.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: c.see, UpdateFunc: func(_, x any) { c.see(x) }})
	c.Must(err)
	go pods.RunWithContext(tb.Context())
	return c
}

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

// Must ends the benchmark if there is an error.
func (c *Cluster) Must(err error) {
	if c.TB.Helper(); err != nil {
		c.TB.Fatal(err)
	}
}

// Await polls a condition.
func (c *Cluster) Await(what string, done func() bool) {
	c.TB.Helper()
	check := func(context.Context) (bool, error) { return done(), nil }
	if wait.PollUntilContextTimeout(c.TB.Context(), 100*time.Millisecond, 2*time.Minute, true, check) != nil {
		c.TB.Fatal("timed out waiting until " + what)
	}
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
