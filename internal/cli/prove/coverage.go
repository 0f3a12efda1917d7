package prove

// cover says how an entry of the package assume is tried. Exactly one field is set.
type cover struct {
	// Probes has names of probes. One of them fails if the assumption is wrong.
	Probes []string `json:"probes,omitempty"`
	// Reason says why there is no such probe.
	Reason string `json:"reason,omitempty"`
}

func by(probes ...string) cover { return cover{Probes: probes} }

// coverage has each exported name of the package assume, and each behaviour in its comment.
var coverage = map[string]cover{
	"ContainerName":      by("container names"),
	"SplitContainerName": by("container names"),
	"SandboxName":        by("container names"),
	"AllocMount":         by("task directories"),
	"LocalMount":         by("task directories"),
	"SecretsMount":       by("task directories"),
	"ContainerConfig":    by("container files"),
	"HostConfig":         by("container files"),
	"LocalLog":           by("container files"),
	"CNICache":           by("CNI state"),
	"CNILeases":          by("CNI state"),
	"BridgeNetwork":      by("CNI state"),
	"BridgeChain":        by("CNI state"),
	"NetworkNamespaces":  by("network namespace"),
	"NetworkNone":        by("network none"),
	"NetworkHook":        by("network none"),
	"NetworkSysctls":     by("network none"),
	"ExecutorCommand":    by("plugin processes"),
	"ExecutorLog":        by("plugin processes"),
	"LogmonCommand":      by("plugin processes"),
	"TaskOfLog":          by("plugin processes"),
	"PrestartTasks":      by("prestart tasks"),
	"RestartAll":         by("restart of all tasks"),
	"PowerButton":        by("VM stop"),
	"DriverArguments":    by("qemu arguments"),
	"NetworkCheck":       by("network check", "VM and Nomad restart"),
	"LocalImage":         by("local image"),
	"PullRetry":          by("pull retry"),
	"Pulling":            by("pull messages"),
	"PullFailed":         by("pull messages"),
	"DryRunCounts":       by("dry run"),
	"InvalidJob":         by("invalid job"),
	"InvalidConfig":      by("invalid driver config"),
	"CreateFailed":       by("failed create"),
	"StartFailed":        by("failed start"),
	"DockerAnswered":     by("failed start"),
	"HookFailed":         by("failed hook"),
	"NetworkHookFailed":  by("failed network"),
	"SandboxEnded":       by("ended sandbox"),
	"DetailExitCode":     by("exit details"),
	"DetailExitMessage":  by("exit details"),
	"DetailOOMKilled":    by("exit details"),
	"NotRunning":         by("signal after exit"),
	"Migrated":           by("stopped allocation"),
	"SandboxRestart":     by("Docker restart"),
	"SandboxReboot":      by("reboot"),
	"NoDocker":           by("no Docker"),
	"RestoreFailed":      by("lost process"),
	"Lost":               by("lost client"),

	"ShortOfCPU":        {Reason: "needs a client that is exactly full; the tests of package room have one"},
	"ShortOfMemory":     {Reason: "needs a client that is exactly full; the tests of package room have one"},
	"ShortOfDisk":       {Reason: "needs a client that is exactly full; the tests of package room have one"},
	"CSIVolumeAt":       {Reason: "needs a CSI plugin in Nomad; make test-storage has one"},
	"CSIClaimed":        {Reason: "needs a CSI plugin in Nomad; make test-storage has one"},
	"HiddenAllocation":  {Reason: "needs a second token and namespace; TestClientToken has them"},
	"RegistrationID":    {Reason: "only the pod network's import uses it; TestDemo of test/netbridge has such blocks"},
	"CheckID":           {Reason: "only the pod network's import uses it; TestDemo of test/netbridge has such checks"},
	"SharedCores":       {Reason: "with cgroup v1, Nomad keeps no cpuset on these clients; TestReservedCores has one"},
	"NoCSIMount":        {Reason: "needs a CSI plugin in Nomad that fails"},
	"ImageCollection":   {Reason: "Nomad collects an image only after image_delay, which is a day"},
	"CollectionReports": {Reason: "needs a client that loses a report; TestLostReportOfFailedSetup has one"},
	"DeleteBeforeDie":   {Reason: "the two steps are milliseconds apart, so a probe could pass by chance"},
	"LogSuffix":         {Reason: "only the jobs for earlier agents have this log driver; make test-upgrade has them"},
	"OutputDelay":       {Reason: "Nomad can also write the output when the task ends, so a probe could pass by chance"},
}
