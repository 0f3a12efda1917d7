package admission

import (
	"encoding/json"
	"errors"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed of TestNomadAcceptsEachJob")
	seeds     = flag.Uint64("seeds", 150, "how many pods of each kind TestNomadAcceptsEachJob makes")
)

// Nomad accepts the jobs of each pod that we accept.
func TestNomadAcceptsEachJob(t *testing.T) {
	nomad := nomadtest.Start(t, "").Client
	clients, _, err := nomad.Nodes().List(nil)
	if err != nil {
		t.Fatal(err)
	}
	client, _, err := nomad.Nodes().Info(clients[0].ID, nil)
	if err != nil {
		t.Fatal(err)
	}
	signals := strings.Split(client.Attributes["os.signals"], ",")
	validate := func(t *testing.T, seed uint64, job *api.Job) {
		t.Helper()
		answer, _, err := nomad.Jobs().Validate(job, nil)
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		} else if answer.Error != "" {
			t.Errorf("seed %d: Nomad refuses job %s: %.600s", seed, *job.ID, answer.Error)
		}
		for _, task := range job.TaskGroups[0].Tasks {
			if task.KillSignal != "" && !slices.Contains(signals, task.KillSignal) {
				t.Errorf("seed %d: Nomad would never place a task with the signal %s", seed, task.KillSignal)
			}
		}
	}
	for kind, class := range map[string]string{"containers": "", "sandboxes": translate.SandboxClass, "VMs": "nomad-vm"} {
		t.Run(kind, func(t *testing.T) {
			var accepted uint64
			for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
				pod, in := newExtremePod(seed, class)
				jobs, err := jobsOf(pod, in)
				if errors.As(err, new(*translate.RejectedError)) {
					continue
				} else if err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
				if accepted++; class == "" {
					jobs = append(jobs, translate.GrowthJob(pod, client.ID, translate.Reservation(pod, in.Node), in))
				}
				for _, job := range jobs {
					validate(t, seed, job)
				}
			}
			if t.Logf("accepted %d of %d pods", accepted, *seeds); accepted < *seeds/3 {
				t.Error("too few pods have a job")
			}
		})
	}
	// A pod rarely has a given mistake in a rule, so try these alone.
	t.Run("placement", func(t *testing.T) {
		c, in := goldenCase(t, "minimal")
		for seed := *firstSeed; seed < *firstSeed+*seeds*5; seed++ {
			g := &extremePod{Rand: rand.New(rand.NewPCG(seed, 0))}
			annotation := oneOf(g, translate.AnnotationConstraints, translate.AnnotationAffinities)
			rules, _ := json.Marshal([]any{g.rule(annotation)})
			c.Pod.Annotations = map[string]string{annotation: string(rules)}
			if result, err := Admit(&c.Pod, in); err == nil {
				validate(t, seed, result.Job)
			}
		}
	})
}
