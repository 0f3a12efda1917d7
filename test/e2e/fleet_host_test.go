package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// testResolved gives a client the files of systemd-resolved. VMs in both networks must use the server behind it.
func (f fleet) testResolved(t *testing.T, ns string) {
	m := f.Machines()[0]
	server, _ := nameServerOf(t, f.Cluster)
	onMachine := func(script string) {
		cmd := exec.Command("nsenter", "--mount", "--pid", "--target", strconv.Itoa(f.PID(m.Name)), "sh", "-ec", script)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	onMachine(`mkdir -p /run/systemd/resolve; echo nameserver ` + server + ` >/run/systemd/resolve/resolv.conf
		echo nameserver 127.0.0.53 >/run/stub.conf; mount --bind /run/stub.conf /etc/resolv.conf`)
	defer onMachine("umount /etc/resolv.conf")
	createRuntimeClass(t, f.kube, tapClass)
	for _, class := range []string{"nomad-vm", tapClass} {
		p := vmPod(class, onClient(m.Name))
		c := &p.Spec.Containers[0]
		p.Spec.RuntimeClassName, c.ReadinessProbe = &class, nil
		c.Command = []string{"sh", "-c", `until ip route | grep -q default && [ -s /etc/resolv.conf ]; do sleep 1; done
			nslookup -type=a a.one.example >/dev/termination-log 2>&1; true`}
		p = await(t, f.kube, create(t, f.kube, ns, p), 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))
		if got := status(p, "c").State.Terminated.Message; !strings.Contains(got, "192.0.2.7") {
			t.Errorf("%s: got %q, want the address 192.0.2.7", class, got)
		}
	}
}

// repair follows docs/operate/lost-clients.md for a client whose stored state is damaged.
func (f fleet) repair(ctx context.Context, m *devcluster.Machine) error {
	if err := errors.Join(m.Stop(ctx), os.Remove(m.NomadState())); err != nil {
		return err
	}
	// Errors are retried, because the servers can have no leader.
	err := wait.PollUntilContextTimeout(ctx, time.Second, time.Minute, true, func(context.Context) (bool, error) {
		nodes, _, err := f.nomad.Nodes().List(&api.QueryOptions{Filter: fmt.Sprintf("Name == %q", m.Name)})
		if len(nodes) > 0 {
			_, _, _ = f.nomad.Nodes().Purge(nodes[0].ID, nil) // the next list shows whether it has worked
			return false, nil
		}
		pods, podsErr := f.kube.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "status.phase=Running"})
		return err == nil && podsErr == nil &&
			!slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return clientOf(&p) == m.Name }), nil
	})
	if err != nil {
		return fmt.Errorf("declare %s gone: %w", m.Name, err)
	}
	return m.Start(ctx)
}

// testLostState repairs a client. Its claims keep their data, and its pods do not run again.
func (f fleet) testLostState(t *testing.T, ns string) {
	_, err := f.kube.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), newClaim("data", "1Mi"),
		metav1.CreateOptions{})
	must(t, err)
	writer := f.run(t, ns, pod("writer", "echo started >>/data/log; "+obedient, mountClaim("data")))
	writer = await(t, f.kube, writer, time.Minute, "placed", func(p *corev1.Pod) bool { return clientOf(p) != "" })
	f.awaitRunningInNomad(t, ns)
	m, err := f.Machine(clientOf(writer))
	must(t, err)
	must(t, f.repair(t.Context(), m))

	awaitGone(t, f.kube, writer, 30*time.Second)
	reader := create(t, f.kube, ns, pod("reader", "cat /data/log >/dev/termination-log", mountClaim("data")))
	reader = await(t, f.kube, reader, 90*time.Second, "succeeded", phase(corev1.PodSucceeded))
	if got := status(reader, "c").State.Terminated.Message; got != "started\n" {
		t.Errorf("the claim has %q, want one start", got)
	}
}
