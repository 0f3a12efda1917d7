package podview

import (
	"cmp"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Repeat is what keeps the init containers of a pod from running again in a new sandbox.
type Repeat int

const (
	RepeatNone      Repeat = iota // nothing waits for them, or the first one has its turn
	RepeatFinished                // Nomad takes the first one for finished
	RepeatPending                 // Nomad has yet to start it
	RepeatForbidden               // one of them must not run a second time
)

// Repeat also returns the first init container that is no sidecar, unless the state is [RepeatNone].
func (v View) Repeat() (state Repeat, first *Container) {
	plain := func(k *Container) bool { return k.Init && !translate.Sidecar(k.Spec) }
	waits := func(k *Container) bool {
		exit, ended := k.LastExit()
		return !k.Init && (k.Run.Started.IsZero() || k.Run.Rebooted && ended && (exit.Replaced || !k.Final(exit.Code)))
	}
	i := slices.IndexFunc(v, plain)
	if i < 0 || !v[i].Run.Rebooted || !v.Any(waits) {
		return RepeatNone, nil
	}
	switch first = v[i]; {
	case v.Any(func(k *Container) bool { return plain(k) && k.Run.Rule.Once && k.Run.Rebooted }):
		return RepeatForbidden, first
	case first.Run.WaitingID != "" || first.Run.Sleeper != "" || first.nomad.State == taskRunning:
		return RepeatNone, nil
	case first.nomad.State == taskDead:
		return RepeatFinished, first
	}
	return RepeatPending, first
}

// HoldsBack reports whether Nomad waits for the end of this task's process before it starts all tasks again. It skips a
// task that is just starting when it gets that request, and then waits until no task runs.
func (k *Container) HoldsBack(first *Container) bool {
	asked := slices.ContainsFunc(first.nomad.Events, func(e *api.TaskEvent) bool {
		return e.Type == api.TaskRestartSignal && e.Time > first.nomad.StartedAt.UnixNano()
	})
	return asked && !k.Ephemeral && k.nomad.State == taskRunning
}

// repeats reports whether an init container has started again, and Nomad has yet to report that.
func (k *Container) repeats() bool {
	return k.Init && k.Run.Restarts > 0 && k.nomad.State == taskDead && !k.Alloc.ClientTerminalStatus() &&
		!k.nomad.FinishedAt.IsZero() && k.Run.Started.After(k.nomad.FinishedAt) && lastExit(k.nomad, k.Run.Started) == nil
}

// HeldAddress returns the address of a pod without a pause container, until the agent has removed its namespaces.
func (v View) HeldAddress() (address string) {
	for _, k := range v {
		address = cmp.Or(address, k.Run.PodAddress)
	}
	return address
}

// Address returns the pod's address at the latest start of a container, if the agent has connected its sandbox, or
// if it is a VM. Nomad knows only the addresses that it has assigned itself.
func (v View) Address() string {
	if held := v.HeldAddress(); held != "" {
		return held
	}
	var latest podruns.Run
	for _, k := range v {
		if (k.Run.Sandbox != "" || k.in.Driver == translate.DriverQemu && k.Alloc.NetworkStatus != nil) &&
			k.Run.Started.After(latest.Started) {
			latest = k.Run.Run
		}
	}
	return latest.Address
}

// FirstAddress returns the address that the runtime has seen before any container could change it, or "".
func (v View) FirstAddress() string {
	var first podruns.Run
	for _, k := range v {
		switch r := k.Run.Run; {
		case k.Ephemeral || r.Address == "":
		case r.Restarts > 0:
			return ""
		case first.Address == "" || r.Started.Before(first.Started):
			first = r
		}
	}
	return first.Address
}
