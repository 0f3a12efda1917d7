package agent

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/inputs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/netlab"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/policyrules"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

func TestStartsAwaitPolicies(t *testing.T) {
	netlab.Apart(t, func(t *testing.T) {
		must := func(err error) {
			if t.Helper(); err != nil {
				t.Fatal(err)
			}
		}
		const bridge = "nbr0"
		address, kept := netip.MustParseAddr("10.77.1.2"), netip.MustParseAddr("10.77.9.2")
		result, b := cacheResult(t, "/var/run/docker/netns/pod"), newRunsFixture(t)
		wait := func(task string, ran bool) {
			b.change(task, func(r *podruns.Run) {
				if ran {
					r.Start(task, 0, time.Now())
					r.End("", time.Now())
				}
				r.WaitingID = "id"
			})
		}
		vm := func(limit time.Duration) error {
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			return b.awaitPoliciesOfVM(ctx, agentapi.ContainerName(alloc, "vm"), kept.String())
		}
		wait("without-policies", false)
		b.allowed("without-policies", "id", true)

		must(policyrules.Isolate(bridge, address))
		wait("new", false)
		wait("restarted", true)
		b.allowed("restarted", "id", true)
		b.allowed("new", "id", false)
		must(policyrules.Write(bridge, policyrules.Modes{address: policyrules.Checked}))
		b.allowed("new", "id", true)

		// A VM waits for the address of its guest, and not for that of its allocation.
		if err := vm(100 * time.Millisecond); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a VM without its rules: got the error %v, want it to wait", err)
		}
		must(policyrules.Write(bridge, policyrules.Modes{kept: policyrules.Open}))
		must(vm(time.Minute))

		must(policyrules.Write(bridge, nil))
		wait("turned-off", false)
		b.allowed("turned-off", "id", false)
		must(policyrules.Remove())
		b.allowed("turned-off", "id", true)

		must(errors.Join(policyrules.Isolate(bridge, address), os.Remove(result)))
		wait("other-network", false)
		b.allowed("other-network", "id", true)

		cacheResult(t, "/var/run/docker/netns/pod")
		must(b.Dir.BlockStarts(alloc))
		must(vm(time.Minute)) // its pod is deleted
	})
}

// A restarted agent reads the record of a waiting container before it resumes the inputs, which name its network.
func TestPodWithoutPauseContainerAwaitsPolicies(t *testing.T) {
	netlab.Apart(t, func(t *testing.T) {
		b, address, dir := newRunsFixture(t), netip.MustParseAddr("10.77.1.2"), inputsOf(alloc)
		if err := errors.Join(
			os.MkdirAll(podfiles.Dir(alloc), 0o700), os.MkdirAll(string(podns.Of(alloc)), 0o700),
			dir.Write(&inputs.Container{Task: "web", Image: inputs.Image{Name: "image"}, Namespaces: podns.Network}),
			dir.WriteAlias("web", inputs.Alias{ID: "1", Name: "image"}), policyrules.Isolate("nbr0", address),
			b.Dir.WriteSandbox(alloc, podruns.Sandbox{ID: "1", Address: address.String()}),
		); err != nil {
			t.Fatal(err)
		}
		b.change("web", func(r *podruns.Run) { r.Inputs, r.WaitingID = true, "id" })
		b.allowed("web", "id", false)
		if err := policyrules.Write("nbr0", policyrules.Modes{address: policyrules.Open}); err != nil {
			t.Fatal(err)
		}
		b.allowed("web", "id", true)
	})
}
