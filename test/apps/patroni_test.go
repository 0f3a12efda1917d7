package apps

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianimage"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const members = "app.kubernetes.io/name=patroni"

// database is the release of examples/patroni during one disruption.
type database struct {
	site
	// primary is the primary from before the disruption.
	primary corev1.Pod
	// writer is the name of the pod that inserts rows.
	writer string
	// committed has the IDs of all rows that PostgreSQL has confirmed to any writer.
	committed sets.Set[string]
}

// PostgreSQL loses no committed row when its primary is disrupted. nomad-kubelet and Nomad have their default settings.
func TestPatroni(t *testing.T) {
	s := newSite(t, "shop", debianimage.Patroni, devcluster.Options{Clients: 3})
	// As in a cloud, the default class is not ours.
	s.run("kubectl", "apply", "-f", "testdata/foreign-class.yaml")
	s.must(testbed.RunPage(t.Context(), s.cluster.Cluster, "examples/patroni/README.md"))
	committed := sets.New[string]()
	for _, step := range []struct {
		name    string
		disrupt func(*database)
	}{{"upgrade", (*database).upgrade}, {"drain", (*database).drain}, {"death", (*database).killClient}} {
		if !t.Run(step.name, func(t *testing.T) {
			d := &database{site: site{t, s.cluster, s.namespace}, committed: committed}
			d.awaitReplication()
			d.primary = d.readyPods("role=master", 1)[0]
			d.startWriter()
			d.awaitWrites()
			d.keepsData(step.disrupt)
			d.awaitWrites()
			d.checkRows()
			d.run("kubectl", "delete", "pod", d.writer)
		}) {
			return
		}
	}
}

func clientOf(pod corev1.Pod) string { return pod.Annotations[translate.AnnotationClient] }

// psql returns the arguments with which kubectl runs a query.
func psql(target, query string) []string {
	return []string{"exec", target, "--", "psql", "-Atc", query}
}

// awaitReplication waits for three members on three clients, of which one is a synchronous replica.
func (d *database) awaitReplication() {
	d.awaitOutput("{async,sync}", psql("service/db",
		"SELECT array_agg(sync_state ORDER BY sync_state) FROM pg_stat_replication WHERE state = 'streaming'")...)
	// Patroni promotes only the replica that it has recorded.
	d.awaitOutput("db-", "get", "configmap/db-sync", "-o=jsonpath={.metadata.annotations.sync_standby}")
	clients := sets.New[string]()
	for _, pod := range d.readyPods(members, 3) {
		clients.Insert(clientOf(pod))
	}
	if len(clients) != 3 {
		d.Fatalf("the members are on %v, want three clients", sets.List(clients))
	}
}

// startWriter starts a pod that writes through the Service. It avoids the primary's client, so that its log survives.
func (d *database) startWriter() {
	text, err := os.ReadFile("testdata/writer.yaml")
	d.must(err)
	pod := &corev1.Pod{}
	d.must(yaml.UnmarshalStrict(text, pod))
	metav1.SetMetaDataAnnotation(&pod.ObjectMeta, translate.AnnotationConstraints,
		`[{attribute: "${node.unique.name}", operator: "!=", value: `+clientOf(d.primary)+"}]")
	pod, err = d.cluster.Kube.CoreV1().Pods(d.namespace).Create(d.Context(), pod, metav1.CreateOptions{})
	d.must(err)
	d.writer = pod.Name
	d.readyPods("app=writer", 1)
}

// awaitWrites waits until the writer has committed more rows, and records all of its rows.
func (d *database) awaitWrites() {
	goal := 0
	d.await("the writer commits rows", func() error {
		log, err := d.cluster.Kube.CoreV1().Pods(d.namespace).GetLogs(d.writer, &corev1.PodLogOptions{}).DoRaw(d.Context())
		if err != nil {
			return err
		}
		for line := range strings.Lines(string(log)) {
			if id, ok := strings.CutPrefix(line, "committed|"); ok {
				d.committed.Insert(strings.TrimSpace(id))
			}
		}
		if goal == 0 {
			goal = len(d.committed) + 20
		}
		if len(d.committed) < goal {
			return fmt.Errorf("got %d rows, want %d", len(d.committed), goal)
		}
		return nil
	})
}

func (d *database) checkRows() {
	for _, pod := range d.readyPods(members, 3) {
		d.await(fmt.Sprintf("%s has all %d committed rows", pod.Name, len(d.committed)), func() error {
			out, err := d.try("kubectl", psql(pod.Name, "SELECT id FROM orders")...)
			if lost := d.committed.Difference(sets.New(strings.Fields(out)...)); err == nil && len(lost) > 0 {
				err = fmt.Errorf("%d rows are missing", len(lost))
			}
			return err
		})
	}
}

// awaitFailover waits until another member takes the writes, and the former primary has left the Service.
func (d *database) awaitFailover() {
	d.readyPods("role=master,statefulset.kubernetes.io/pod-name!="+d.primary.Name, 1)
	d.readyPods(members, 2)
	d.awaitWrites()
}

// keepsData runs a disruption, and checks that the former primary returns with its volume. The rows cannot show that,
// because Patroni fills an empty volume from another member.
func (d *database) keepsData(disrupt func(*database)) {
	mark := "/data/" + d.writer
	d.run("kubectl", "exec", d.primary.Name, "--", "touch", mark)
	disrupt(d)
	d.awaitReplication()
	d.awaitOutput(mark, "exec", d.primary.Name, "--", "ls", mark)
}

func (d *database) upgrade() {
	d.run("helm", "upgrade", "db", root+"/examples/patroni", "--set=parameters.work_mem=5MB", "--wait")
	for _, pod := range d.readyPods(members, 3) {
		if pod.UID == d.primary.UID {
			d.Errorf("the upgrade has not replaced %s", pod.Name)
		}
		d.awaitOutput("5MB", psql(pod.Name, "SHOW work_mem")...)
	}
}

func (d *database) drain() {
	alloc, _, err := d.cluster.Nomad.Allocations().Info(d.primary.Annotations[translate.AnnotationAllocation], nil)
	d.must(err)
	nodes := d.cluster.Nomad.Nodes()
	_, err = nodes.UpdateDrain(alloc.NodeID, &api.DrainSpec{Deadline: time.Hour}, false, nil)
	d.must(err)
	d.awaitFailover()
	d.await("the drain is complete", func() error {
		_, err := nodes.ToggleEligibility(alloc.NodeID, true, nil) // fails during a drain
		return err
	})
}

func (d *database) killClient() {
	machine, err := d.cluster.Machine(clientOf(d.primary))
	d.must(err)
	d.must(machine.Kill(d.Context()))
	d.awaitFailover()
	d.must(machine.Start(d.Context()))
}
