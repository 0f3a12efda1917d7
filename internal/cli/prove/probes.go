package prove

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/podprobe"
)

// probe tries one behaviour on one client. test/prove has a fault for each, which makes it fail.
type probe struct {
	name string
	// breaks describes what a failure means for the user's pods.
	breaks string
	run    func(context.Context, *trial) error
}

// jobProbes run jobs without nomad-kubelet. So they also name the cause if no pod starts.
var jobProbes = []probe{
	{"container names", "pods do not start, or get no network after a restart", probeContainerNames},
	{"task directories", "pods do not start, or see the files of Nomad", probeTaskDirectories},
	{"container files", "containers have no logs, no image ID and no stop signal", probeContainerFiles},
	{"CNI state", "pods get no network after a restart of Docker or a reboot", probeCNIState},
	{"network namespace", "probes and port-forward do not reach VMs", probeNetworkNamespace},
	{"network none", "pods in the pod network do not start, or lose their network", probeNetworkNone},
	{"plugin processes", "a restart of Nomad before 1.9.1 can kill a process of a pod", probePlugins},
	{"prestart tasks", "pods with init containers or sidecars hang", probePrestart},
	{"restart of all tasks", "init containers do not run again after a restart of Docker or a reboot", probeRestartAll},
	{"local image", "no container starts", probeLocalImage},
	{"pull retry", "a pod fails if Nomad is faster than the agent's pull", probePullRetry},
	{"pull messages", "a pod shows an error while the agent pulls its image", probePullMessages},
	{"dry run", "a claim gets no local volume, or gets it where its pod cannot run", probeDryRun},
	{"helper jobs", "a pod loses its room or cannot grow, VMs are emulated, or a client with data is removed", probeHelperJobs},
	{"invalid job", "a pod that Nomad refuses is submitted again and again", probeInvalidJob},
	{"invalid driver config", "a waiting container has the wrong reason", probeInvalidConfig},
	{"failed create", "a waiting container has the wrong reason", probeFailedCreate},
	{"failed start", "a pod whose start has failed ends too early or too late", probeFailedStart},
	{"failed hook", "the status of a pod does not show why it cannot start", probeFailedHook},
	{"failed network", "a VM without a network after a reboot fails with the wrong reason", probeFailedNetwork},
	{"ended sandbox", "a pod without its pause container is not replaced", probeEndedSandbox},
	{"exit details", "an exit that the agent has missed gets the wrong code or reason", probeExitDetails},
	{"signal after exit", "the deletion of a pod logs errors, and takes longer", probeLateSignal},
	{"stopped allocation", "a pod that Nomad stops can count as a success", probeStoppedAllocation},
}

// disruptions has a list for each client. The last probe of a list leaves its client broken.
var disruptions = [][]probe{{
	{"Docker restart", "pods fail or hang after a restart of Docker", probeDockerRestart},
	{"Nomad restart", "a restart of Nomad disturbs the pods of the client", probeNomadRestart},
	{"network check", "after a restart of Docker, the next one of Nomad takes the network from pods", probeNetworkCheck},
	{"reboot", "pods fail or hang after a reboot", probeReboot},
	{"no Docker", "a pod that has met a client without Docker waits longer for its next start", probeNoDocker},
}, {
	{"qemu arguments", "a VM that was suspended with another version of Nomad boots again", probeQemuArguments},
	{"VM stop", "a VM that Nomad stops is killed, without a shutdown or a suspend", probeVMStop},
	{"drain", "a drain ignores PodDisruptionBudgets, or does not end", probeDrain},
	{"VM and Nomad restart", "a restart of Nomad disturbs the VMs of the client", probeVMNomadRestart},
	{"VM reboot", "VMs do not boot again after a reboot of the client", probeVMReboot},
	{"lost process", "the end of a VM during a restart of Nomad is reported late", probeLostProcess},
	{"lost client", "a pod of a lost client can be replaced while its containers run", probeLostClient},
}}

const wherePods = "pods (test --thorough)"

// section is a part of the table.
type section struct {
	title  string
	probes []string
}

func sections() []section {
	names := func(probes []probe) (all []string) {
		for _, p := range probes {
			all = append(all, p.name)
		}
		return all
	}
	return []section{
		{wherePods, podprobe.Names()},
		{"jobs of Nomad", names(jobProbes)},
		{"restarts, drains and VMs", names(slices.Concat(disruptions...))},
	}
}

// Names returns the names of all probes, in the order of the table.
func Names() (all []string) {
	for _, s := range sections() {
		all = append(all, s.probes...)
	}
	return all
}

func checkNames(only []string) error {
	for _, name := range only {
		if !slices.Contains(Names(), name) {
			return fmt.Errorf("--only: there is no probe %q: choose from %s", name, strings.Join(Names(), ", "))
		}
	}
	return nil
}
