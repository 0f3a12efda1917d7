package agent

import (
	"cmp"
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/kvmstate"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/lancard"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/nomadconfig"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podsandbox"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/uefi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/vmabilities"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/readiness"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

// networkPatience is how long a pod network that has worked can fail without a report. Its jobs restart in less time.
const networkPatience = 10 * time.Second

// serveReadiness handles [readiness.Path].
func (a *Agent) serveReadiness(w http.ResponseWriter, r *http.Request) {
	now := readiness.Report{Runtimes: a.allowedRuntimes()} // only a restart of Nomad changes them, and ends the stream
	abilities := vmabilities.Find(r.Context(), a.Allocations, podfiles.Persistent(a.Allocations, ""))
	notAllowed, virtiofsd := now.Runtimes.VMPod, virtiofsdCheck{docker: a.Docker}
	var sent *readiness.Report
	var worked time.Time
	sandboxes := podsandbox.Check{
		Docker: a.Docker, Allocations: a.Allocations, NomadFiles: a.runs.Nomad.Files, StoreDirs: a.runs.Images.StoreDirs,
	}
	for pause := time.Duration(0); timeutil.Sleep(r.Context(), pause); pause = time.Second {
		now.Network = readiness.AskNetwork(r.Context(), r.URL.Query().Get(readiness.ClientParam))
		if now.Network != nil && now.Network.Cause == "" {
			worked = time.Now()
			a.vms.ranges.Store(&now.Network.Ranges)
		} else if time.Since(worked) < networkPatience {
			continue
		}
		verdict := sandboxes.Verdict(r.Context(), now.Network != nil && now.Network.Cause == "")
		now.Namespaces, now.Users, now.KVM = verdict.Problem, verdict.Users, kvmstate.Now()
		now.Devices = slices.DeleteFunc(slices.Clone(r.URL.Query()[readiness.DeviceParam]),
			func(device string) bool { return !lancard.Usable(device) })
		if now.VMAbilities = abilities; len(uefi.System.Find()) > 0 { // its package needs no restart of the agent
			now.VMAbilities = append(slices.Clip(abilities), vmdefinition.UEFI)
		}
		now.Runtimes.VMPod = cmp.Or(notAllowed, virtiofsd.problem(r.Context()))
		if reflect.DeepEqual(&now, sent) {
			continue
		}
		if json.NewEncoder(w).Encode(now) != nil || http.NewResponseController(w).Flush() != nil {
			return // the caller has disconnected
		}
		sent = new(now)
	}
}

func (a *Agent) allowedRuntimes() (r readiness.Runtimes) {
	started, err := a.runs.Nomad.Started()
	if err == nil {
		r, err = nomadconfig.Runtimes(a.runs.Nomad.Files(), started.Add(time.Second)) // neither time is exact
	}
	if err != nil {
		a.Log.Warn("reading Nomad's allow_runtimes failed, assuming that it has ours", "error", err)
	}
	return r
}
