package fleet

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podimages"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// imageFleet has three clients with 2 GiB each. c2 has the image "app" and a disk.
type imageFleet struct {
	*Fleet
	time *clocktesting.FakeClock
	pods int
}

const diskURL = "https://example.com/disk?token=secret"

func newImageFleet() *imageFleet {
	l, clock := clientsOf("rrr"), clocktesting.NewFakeClock(time.Now())
	f := &imageFleet{Fleet: New(l, nil, clock), time: clock}
	f.DiskPressure = config.DiskPressure{MinFree: "10%", MinFreeInodes: "0%"}
	for i, c := range l.list {
		l.list[i].MemoryMB = 2048
		f.ObserveImages(c.ID, nil)
		f.setFree(c.ID, 50)
	}
	f.ObserveImages("c2", imageapi.Inventory{
		{Keys: []imageapi.Key{imageapi.Source{Name: diskURL}.Key()}, Bytes: 9},
		{Keys: []imageapi.Key{"docker.io/library/app:latest"}, Bytes: 5},
	})
	return f
}

func (f *imageFleet) setFree(client string, percent int64) {
	f.ObserveDisks(client, []agentapi.FileSystem{{Bytes: agentapi.Space{Total: 100, Available: percent}}})
}

// choose returns the clients of some pods like one, or "-". The pods wait if waiting is true.
func (f *imageFleet) choose(count int, like *corev1.Pod, waiting bool) string {
	var clients []string
	for range count {
		f.pods++
		pod, n := like.DeepCopy(), &translate.NodeProfile{}
		pod.UID = types.UID(fmt.Sprint(f.pods))
		job := &api.Job{TaskGroups: []*api.TaskGroup{{Tasks: []*api.Task{{}}}}}
		if !waiting {
			f.Steer(pod, job, n)
			clients = append(clients, job.Affinities[0].RTarget)
		} else if got, ok := f.Foresee(pod, job, n, podimages.Of(pod), func(string) bool { return true }); ok {
			clients = append(clients, got.Client.ID)
		} else {
			clients = append(clients, "-")
		}
	}
	return strings.Join(clients, " ")
}

func podWith(image, memory string, owner types.UID) *corev1.Pod {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Image: image}}}}
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}
	if owner != "" {
		pod.OwnerReferences = []metav1.OwnerReference{{UID: owner, Controller: new(true)}}
	}
	return pod
}

func TestImagesInPlacement(t *testing.T) {
	app, missing := podWith("app", "0", ""), podWith("missing", "0", "")
	for name, c := range map[string]struct {
		before  func(*imageFleet)
		pod     *corev1.Pod
		waiting bool
		want    string
	}{
		"image":            {pod: app, want: "c2 c2 c2"},
		"disk of a VM":     {pod: podWith(diskURL, "0", ""), want: "c2 c2"},
		"nobody has it":    {pod: missing, want: "c0 c1 c2"},
		"replicas":         {pod: podWith("app", "0", "set"), want: "c2 c0 c1 c2"},
		"no room":          {pod: podWith("app", "1Gi", ""), want: "c2 c2 c0 c1"},
		"older agent":      {before: func(f *imageFleet) { delete(f.images, "c1") }, pod: app, want: "c1 c2"},
		"pool that scales": {before: func(f *imageFleet) { f.Packed = []string{""}; f.choose(1, missing, false) }, pod: app, want: "c0"},
		"asked client":     {before: func(f *imageFleet) { f.choose(1, missing, true) }, pod: missing, want: "c0 c0"},
		"expired wish": {
			before: func(f *imageFleet) { f.choose(1, missing, true); f.time.Step(time.Minute) }, pod: missing, want: "c0 c1",
		},
		"waiting replicas":      {pod: podWith("app", "0", "set"), waiting: true, want: "c2 c0 c1 c2"},
		"waiting pods":          {pod: podWith("missing", "1Gi", ""), waiting: true, want: "c0 c0 c1 c1 c2 c2 -"},
		"waiting, disk is full": {before: func(f *imageFleet) { f.setFree("c2", 5) }, pod: app, waiting: true, want: "c0"},
	} {
		f := newImageFleet()
		if c.before != nil {
			c.before(f)
		}
		if got := f.choose(len(strings.Fields(c.want)), c.pod, c.waiting); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestNodeImagesHaveNoURL(t *testing.T) {
	if got := fmt.Sprint(newImageFleet().NodeImages("c2")); got != "[{[docker.io/library/app:latest app:latest] 5}] true" {
		t.Error(got)
	}
}
