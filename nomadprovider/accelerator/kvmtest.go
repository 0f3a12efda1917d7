package accelerator

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/allocgc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// startTimeout is how long Nomad may take to place and start the job.
	startTimeout = 2 * time.Minute
	// guestTimeout is how long the guest may run before it counts as hanging. A working guest needs less than a
	// second.
	guestTimeout = 20 * time.Second
	// writeTimeout is the timeout for registering or deleting the test job.
	writeTimeout = 10 * time.Second
)

var errNotStarted = errors.New("the guest was not started: the client has no capacity for it, or is gone")

// bootSector returns a one-sector disk with a test program. The program runs the 64-bit instruction cmpxchg16b, which
// Linux needs and some nested hypervisors lack. If that works, the program powers the machine off through ACPI (port
// 0x604 on qemu's machine "pc").
func bootSector() []byte {
	b := make([]byte, 512)
	copy(b, []byte{ // at 0x7c00
		0xfa,       // cli
		0x31, 0xc0, // xor ax, ax
		0x8e, 0xd8, // mov ds, ax
		0x8e, 0xc0, // mov es, ax
		0xbf, 0x00, 0x10, // mov di, 0x1000: three page tables
		0xb9, 0x00, 0x18, // mov cx, 0x1800
		0xf3, 0xab, // rep stosw
		0xc7, 0x06, 0x00, 0x10, 0x03, 0x20, // mov word [0x1000], 0x2003
		0xc7, 0x06, 0x00, 0x20, 0x03, 0x30, // mov word [0x2000], 0x3003
		0xc6, 0x06, 0x00, 0x30, 0x83, // mov byte [0x3000], 0x83: a page of 2 MiB
		0x66, 0xb8, 0x20, 0x00, 0x00, 0x00, // mov eax, 0x20
		0x0f, 0x22, 0xe0, // mov cr4, eax: PAE
		0x66, 0xb8, 0x00, 0x10, 0x00, 0x00, // mov eax, 0x1000
		0x0f, 0x22, 0xd8, // mov cr3, eax
		0x66, 0xb9, 0x80, 0x00, 0x00, 0xc0, // mov ecx, 0xc0000080: EFER
		0x0f, 0x32, // rdmsr
		0x80, 0xcc, 0x01, // or ah, 1: LME
		0x0f, 0x30, // wrmsr
		0x0f, 0x01, 0x16, 0x7c, 0x7c, // lgdt [0x7c7c]
		0x0f, 0x20, 0xc0, // mov eax, cr0
		0x66, 0x0d, 0x01, 0x00, 0x00, 0x80, // or eax, 0x80000001: PG, PE
		0x0f, 0x22, 0xc0, // mov cr0, eax
		0xea, 0x55, 0x7c, 0x08, 0x00, // jmp 8:0x7c55, the next instruction
		0xf0, 0x48, 0x0f, 0xc7, 0x0c, 0x25, 0x00, 0x40, 0x00, 0x00, // lock cmpxchg16b [0x4000]
		0x66, 0xba, 0x04, 0x06, // mov dx, 0x604
		0x66, 0xb8, 0x00, 0x20, // mov ax, 0x2000
		0x66, 0xef, // out dx, ax
		0xf4,       // hlt
		0xeb, 0xfd, // jmp to the hlt
		0, 0, 0, 0, 0, 0, 0, 0, // the descriptor table, at 0x7c6c
		0, 0, 0, 0, 0, 0x9b, 0x20, 0, // 64-bit code
		0x0f, 0x00, 0x6c, 0x7c, 0, 0, // size and address of the table, at 0x7c7c
	})
	copy(b[510:], []byte{0x55, 0xaa})
	return b
}

// job returns the test job for a client. The job contains its boot disk, so it downloads nothing.
func job(id, namespace, client, pool, accelerator string) *api.Job {
	never := &api.RestartPolicy{Attempts: new(0), Mode: new("fail")}
	task := &api.Task{
		Name:   kvmtest.Task,
		Driver: translate.DriverQemu,
		Config: map[string]any{"image_path": "local/boot.img", "accelerator": accelerator},
		Templates: []*api.Template{{
			EmbeddedTmpl: new(`{{ base64Decode "` + base64.StdEncoding.EncodeToString(bootSector()) + `" }}`),
			DestPath:     new("local/boot.img"),
			ChangeMode:   new("noop"),
		}},
		// The qemu driver requires at least 128 MiB (drivers/qemu/driver.go).
		Resources:     &api.Resources{CPU: new(100), MemoryMB: new(128)},
		LogConfig:     &api.LogConfig{MaxFiles: new(1), MaxFileSizeMB: new(1)},
		RestartPolicy: never,
	}
	return &api.Job{
		ID: &id, Name: &id, Namespace: &namespace, NodePool: &pool, Type: new("batch"), Datacenters: []string{"*"},
		Constraints: []*api.Constraint{{LTarget: "${node.unique.id}", Operand: "=", RTarget: client}},
		TaskGroups: []*api.TaskGroup{{
			Name: new("try"), RestartPolicy: never,
			ReschedulePolicy: &api.ReschedulePolicy{Attempts: new(0), Unlimited: new(false)},
			EphemeralDisk:    &api.EphemeralDisk{SizeMB: new(10)},
			Tasks:            []*api.Task{task},
		}},
	}
}

// JobIDPrefix returns the ID prefix of the Nomad jobs that test KVM. Each Kubernetes cluster has a different prefix.
func JobIDPrefix(cluster string) string { return "nomad-kubelet-vm-test-" + cluster + "-" }

// Supports runs a test VM on the given Nomad client with the given qemu accelerator, such as kvm. It reports whether
// the VM ran successfully. An error means that the result is unknown.
func Supports(ctx context.Context, nomad *api.Client, cluster, namespace, client, pool, accelerator string) (
	works bool, err error) {
	failure, err := guest{nomad, cluster, namespace, client, pool, accelerator}.run(ctx, func(string) string { return "" })
	return failure == "" && err == nil, err
}

// guest is one run of the test VM.
type guest struct {
	nomad                                         *api.Client
	cluster, namespace, client, pool, accelerator string
}

// run returns why the VM has failed, or "". output returns what qemu has printed in an allocation.
func (g guest) run(ctx context.Context, output func(allocation string) string) (failure string, err error) {
	id := JobIDPrefix(g.cluster) + g.accelerator + "-" + g.client
	// Do not cancel write requests when ctx ends. After a canceled registration, Nomad might still create the job, and
	// nobody would delete it.
	write := func(request func(*api.WriteOptions) error) error {
		ctx, stop := context.WithTimeout(context.WithoutCancel(ctx), writeTimeout)
		defer stop()
		return request((&api.WriteOptions{Namespace: g.namespace}).WithContext(ctx))
	}
	if err := write(func(w *api.WriteOptions) error {
		_, _, err := g.nomad.Jobs().Register(job(id, g.namespace, g.client, g.pool, g.accelerator), w)
		return err
	}); err != nil {
		return "", fmt.Errorf("register job %s: %w", id, err)
	}
	allocation, failure, err := wait(ctx, g.nomad, g.namespace, id)
	if failure != "" {
		failure = strings.TrimSuffix(failure+": "+output(allocation), ": ")
	}
	return failure, errors.Join(err, write(func(w *api.WriteOptions) error {
		if _, _, err := g.nomad.Jobs().Deregister(id, true, w); err != nil {
			return fmt.Errorf("remove job %s: %w", id, err)
		}
		if ctx.Err() == nil {
			_ = allocgc.Stopped(w.Context(), g.nomad, g.namespace, id) // after an error, Nomad deletes the allocation later
		}
		return nil
	}))
}

// wait waits until the Nomad job of the test VM ends. If the VM has failed, it returns the allocation and the cause.
func wait(ctx context.Context, nomad *api.Client, namespace, id string) (allocation, failure string, _ error) {
	deadline := time.Now().Add(startTimeout)
	q := &api.QueryOptions{Namespace: namespace}
	for {
		left := time.Until(deadline)
		switch {
		case left <= 0 && allocation != "":
			return allocation, "the guest hangs", nil
		case left <= 0:
			return "", "", errNotStarted
		}
		q.WaitTime = left
		allocs, meta, err := nomad.Jobs().Allocations(id, false, q.WithContext(ctx))
		if err != nil {
			return "", "", fmt.Errorf("watch job %s: %w", id, err)
		}
		q.WaitIndex = meta.LastIndex
		for _, a := range allocs {
			s := a.TaskStates[kvmtest.Task]
			switch {
			case a.ClientStatus == api.AllocClientStatusComplete && s != nil && !s.Failed && !s.FinishedAt.IsZero():
				return "", "", nil
			case a.ClientStatus == api.AllocClientStatusFailed:
				failure, err := failureOf(s)
				return a.ID, failure, err
			case a.ClientStatus == api.AllocClientStatusLost, a.ClientStatus == api.AllocClientStatusComplete:
				return "", "", errNotStarted
			case s != nil && s.State == "running" && allocation == "":
				allocation, deadline = a.ID, time.Now().Add(guestTimeout)
			}
		}
	}
}

// failureOf returns what Nomad knows of a failed task. An error means that it has not tried to start qemu.
func failureOf(s *api.TaskState) (string, error) {
	if s != nil {
		for _, e := range s.Events {
			switch e.Type {
			case api.TaskSetupFailure:
				return "", errors.New("the task was not set up: " + e.DisplayMessage)
			case api.TaskDriverFailure:
				return "Nomad cannot start qemu: " + e.DisplayMessage, nil
			}
		}
	}
	return "qemu has failed", nil
}
