package translate

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// builder translates one pod. Its methods add to the job, and record rejected fields, missing objects and notes. They
// continue after a problem, so that the user sees all problems at once.
type builder struct {
	pod     *corev1.Pod
	in      Inputs
	runtime Runtime
	job     *api.Job
	group   *api.TaskGroup
	// resolver is [runtimespec.Container.Resolver].
	resolver string
	// resolverAdds is [runtimespec.Container.ResolverAdds].
	resolverAdds bool

	items     items // references to the values that go into the job's Nomad Variable
	fileItems items // references to the values that go into [Files]

	notes      []Note
	rejections []Rejection
	missing    []string
	// pendingClaims holds messages that explain why the pod's PersistentVolumeClaims cannot be mounted yet.
	pendingClaims []string

	volumes map[string]*volume
	// awaited has the volumes that the agent prepares before any container starts.
	awaited []podmount.Volume
	// collecting is the volume that is being translated right now, or nil. If a required ConfigMap, Secret or key is
	// missing, this volume is marked as incomplete.
	collecting *volume
	// client is the ID of the Nomad client whose agent created the pod's PersistentVolumes. The pod must run there. It
	// is "" if the pod has no such volumes.
	client  string
	machine *VM // nil unless the pod is a VM
	guest   guest
	inputs  []ContainerInputs

	// debugCopy is the result of [isDebugCopy].
	debugCopy bool
	// admitted is true for [Upkeep].
	admitted bool
	boot     bootProblems
	used     usage

	// Caches that keep the time linear.
	mountsByVolume map[string][]corev1.VolumeMount
	podPlan        *podPlan
	kernel         *kernelPlan
	byName         map[string]*container
	objects        map[objectName]objectKeys
	services       map[string]string
}

// container holds the translation state for one container of the pod.
type container struct {
	*corev1.Container
	path string // such as spec.containers[web]
	task *api.Task
	init bool
	// sidecar is true for an init container with restartPolicy Always.
	sidecar bool
	index   int // position in the pod; init containers come first
	// config is the configuration of the task driver.
	config map[string]any
	env    *environment
	// runtimeSpec holds the instructions for the runtime. Only tasks of the docker driver receive them.
	runtimeSpec runtimespec.Container
	inputs      ContainerInputs
	// rights are for a pod with its own kernel.
	rights podkernel.Rights
}

// Job translates a pod into a Nomad job. It does not change the pod. The same input always gives the same job.
//
// If the virtual node does not support the pod, Job returns a [*RejectedError] with all rejected fields. If the pod is
// supported but must wait for ConfigMaps, Secrets or claims, Job returns a [*MissingError].
func Job(pod *corev1.Pod, in Inputs) (*Result, error) {
	b := newBuilder(pod, in)
	result, err := b.build()
	if b.guest.onlyFirstFits {
		return jobOfFirstDefinition(pod, in)
	}
	return result, err
}

func (b *builder) build() (*Result, error) {
	if !b.checkSize() {
		return b.result()
	}
	b.findRuntime()
	b.newJob()
	b.checkPod()
	b.network()
	b.placement()
	b.collectVolumes()
	for _, c := range b.containers() {
		b.task(c)
		if b.finishTask(c); !b.checkTask(c) {
			return b.result()
		}
	}
	if b.runtime.Driver == DriverQemu {
		b.requireAgent()
	}
	b.requireReadiness()
	podGPUs{b}.add()
	if b.runtime.Driver == DriverDocker && b.hasInputs() {
		b.ephemeralInputs()
	}
	b.dropEmptyNetwork()
	b.disk()
	b.checkVerbatim(b.containers()...)
	b.checkSandbox()
	pinFirst(b.job)
	return b.result()
}

func newBuilder(pod *corev1.Pod, in Inputs) *builder {
	b := &builder{pod: pod, in: in, debugCopy: isDebugCopy(pod)}
	b.items.index, b.fileItems.index, b.objects = map[string]int{}, map[string]int{}, map[objectName]objectKeys{}
	return b
}

func (b *builder) result() (*Result, error) {
	if len(b.rejections) > 0 {
		return nil, &RejectedError{Rejections: b.rejections}
	}
	if len(b.missing)+len(b.pendingClaims) > 0 {
		return nil, &MissingError{Messages: b.missing, Claims: b.pendingClaims, Files: b.completeFiles()}
	}
	return &Result{Job: b.job, Items: b.items.list, Files: b.files(), Mounts: b.awaited, Notes: b.notes}, nil
}

// findRuntime sets b.runtime to the entry of virtualNodes[].runtimes for the pod's RuntimeClass.
func (b *builder) findRuntime() {
	name := ""
	if b.pod.Spec.RuntimeClassName != nil {
		name = *b.pod.Spec.RuntimeClassName
	}
	runtime, ok := b.in.Node.Runtimes[name]
	switch {
	case ok:
		b.runtime = runtime
		b.checkRuntime(name)
	case name == "":
		b.runtime = Runtime{Driver: DriverDocker}
	default:
		b.reject("spec.runtimeClassName", "virtual node %s has no runtime %q: add it to virtualNodes[].runtimes, "+
			"for gVisor as {driver: docker, sandbox: true}. The name of a class selects the runtime, not its handler",
			b.in.Node.Name, name)
		b.runtime = Runtime{Driver: DriverDocker}
	}
}

// The Nomad task drivers that this package supports.
const (
	DriverDocker = "docker"
	DriverQemu   = "qemu"
	DriverMock   = "mock_driver"
)

// newJob creates the parts of the job that do not depend on the containers.
//
// Nomad must never run a second copy of a pod. So the job has no rescheduling, no replacement of disconnected
// allocations and no rolling updates.
func (b *builder) newJob() {
	id := JobID(b.in.Cluster, b.pod.UID)
	b.group = &api.TaskGroup{
		Name:             new(GroupName),
		Count:            new(1),
		ReschedulePolicy: &api.ReschedulePolicy{Attempts: new(0), Unlimited: new(false)},
	}
	const forever = 8760 * time.Hour
	// Only the servers evaluate this setting, so the versions of the clients do not matter.
	if !OlderNomad(cmp.Or(b.in.Node.NomadServers, b.in.Node.Nomad), string(FeatureDisconnect)) {
		b.group.Disconnect = &api.DisconnectStrategy{
			LostAfter: new(forever), Replace: new(false), Reconcile: new(api.ReconcileOptionKeepOriginal),
		}
	} else {
		//lint:ignore SA1019 older Nomad versions have no disconnect block
		b.group.MaxClientDisconnect = new(forever)
	}
	b.job = &api.Job{
		ID:          &id,
		Name:        new(b.pod.Namespace + "/" + b.pod.Name),
		Type:        new(api.JobTypeBatch),
		Priority:    new(cmp.Or(b.in.Node.Priority, priority(b.pod.Spec.Priority))),
		Datacenters: slices.Clone(b.in.Node.Datacenters),
		UI:          &api.JobUIConfig{Description: b.description()},
		TaskGroups:  []*api.TaskGroup{b.group},
	}
	if b.hasInputs() {
		b.job.Meta = map[string]string{LayoutMeta: strconv.Itoa(b.in.Layout)}
	}
	if len(b.job.Datacenters) == 0 {
		b.job.Datacenters = []string{"*"}
	}
	for _, f := range []struct {
		to   **string
		from string
	}{
		{&b.job.Region, b.in.Node.Region},
		{&b.job.Namespace, b.in.Node.Namespace},
		{&b.job.NodePool, b.in.Node.NodePool},
	} {
		if f.from != "" {
			*f.to = new(f.from)
		}
	}
	again := func(c corev1.Container) bool { return RestartsAfter(b.pod, &c, false, 0) }
	if slices.ContainsFunc(b.pod.Spec.Containers, again) || b.sidecarsEndInOrder() {
		// This pod must restart a container after exit code 0, or stop its sidecars in order. A batch job can do
		// neither, so use a service job.
		b.serviceJob()
	}
}

func (b *builder) serviceJob() {
	b.job.Type = new(api.JobTypeService)
	// MaxParallel 0 turns off Nomad's deployments, which a pod does not need. Nomad still refuses a kill timeout above
	// their progress deadline, unless that is 0.
	b.job.Update = &api.UpdateStrategy{MaxParallel: new(0), ProgressDeadline: new(time.Duration(0))}
	b.group.Update = new(*b.job.Update)
	// Here it makes a drain wait until its deadline, as for a batch job. nomad-kubelet evicts the pod meanwhile.
	b.group.Migrate = &api.MigrateStrategy{MaxParallel: new(0)}
}

// sidecarsEndInOrder reports whether the sidecars need an ordered shutdown: there are several, or one has a preStop
// hook. Such a pod needs a service job. A batch job kills all sidecars at once when the last main task ends.
func (b *builder) sidecarsEndInOrder() bool {
	sidecars, hook := 0, false
	for i := range b.pod.Spec.InitContainers {
		if c := &b.pod.Spec.InitContainers[i]; Sidecar(c) {
			sidecars++
			hook = hook || c.Lifecycle != nil && HookRuns(c.Lifecycle.PreStop, b.runtime.Driver)
		}
	}
	return sidecars > 1 || hook
}

// plainOwner matches the usual kinds and names of owners. The API server accepts any text for both.
var plainOwner = regexp.MustCompile(`^\w{1,63}/[\w.:-]{1,253}$`)

// description returns the text that Nomad's UI shows for the job. The job's meta block is the wrong place for this
// text, because Nomad passes meta values to the tasks as environment variables.
func (b *builder) description() string {
	owner := ""
	if ref := metav1.GetControllerOf(b.pod); ref != nil && plainOwner.MatchString(ref.Kind+"/"+ref.Name) {
		owner = ", owner " + ref.Kind + "/" + ref.Name
	}
	return fmt.Sprintf("Kubernetes pod %s/%s%s, cluster %s, layout %d",
		b.pod.Namespace, b.pod.Name, owner, b.in.Cluster, max(b.in.Layout, LayoutVersion))
}

// containers returns the pod's containers in the order of their tasks.
func (b *builder) containers() []*container {
	var out []*container
	for i := range b.pod.Spec.InitContainers {
		c := &b.pod.Spec.InitContainers[i]
		out = append(out, &container{
			Container: c, path: "spec.initContainers[" + c.Name + "]", init: true, index: i,
			sidecar: Sidecar(c),
		})
	}
	for i := range b.pod.Spec.Containers {
		c := &b.pod.Spec.Containers[i]
		out = append(out, &container{
			Container: c, path: "spec.containers[" + c.Name + "]", index: len(b.pod.Spec.InitContainers) + i,
		})
	}
	return out
}

// task adds the task of a container.
func (b *builder) task(c *container) {
	b.newTask(c)
	b.lifecycle(c)
	b.restart(c)
	b.resources(c)
	switch b.runtime.Driver {
	case DriverQemu:
		b.vm(c)
	case DriverDocker:
		rejectDiskImage(b, c)
		if b.hasInputs() {
			b.withInputs(c, b.dockerTask)
		} else {
			b.dockerTask(c)
		}
	case DriverMock:
		b.environment(c)
		b.noteCommon(c.path, "driver %s runs no process: image, command, volumes and security context have no effect",
			DriverMock)
	}
}

func (b *builder) newTask(c *container) {
	c.task = &api.Task{
		Name:        TaskName(c.Name),
		Driver:      b.runtime.Driver,
		KillTimeout: new(b.gracePeriod()),
		LogConfig:   b.logs(),
	}
	c.config = map[string]any{}
	b.group.Tasks = append(b.group.Tasks, c.task)
}

// finishTask is the last step for a task. It adds the runtime's instructions and the operator's driver settings.
func (b *builder) finishTask(c *container) {
	if b.runtime.Driver == DriverDocker {
		b.setRuntime(c)
	}
	for _, k := range sortedKeys(b.runtime.Config) {
		if b.runtime.Driver != DriverQemu || k != ConfigNetwork && k != ConfigMachineType && k != "accelerator" {
			c.config[k] = b.runtime.Config[k]
		}
	}
	if b.runtime.Driver == DriverDocker {
		c.config["logging"], _ = logging(b.runtime.Config["logging"], &b.in.Node)
	}
	if len(c.config) > 0 {
		c.task.Config = c.config
	}
}

// gracePeriod returns the kill timeout of the tasks.
func (b *builder) gracePeriod() time.Duration {
	s := int64(corev1.DefaultTerminationGracePeriodSeconds)
	if p := b.pod.Spec.TerminationGracePeriodSeconds; p != nil {
		s = *p
	}
	if s <= 0 {
		return time.Millisecond // not 0, because Nomad would replace 0 with its default timeout
	}
	return time.Duration(min(s, maxSeconds)) * time.Second
}

// maxSeconds caps the durations in a pod's spec, so that they do not overflow time.Duration.
const maxSeconds = 100 * 365 * 24 * 3600

// logFiles is the number of log files that Nomad keeps for each output stream of a VM.
// logFileSize is the size of each file in MB.
const (
	logFiles    = 3
	logFileSize = 10
)

// logs returns the task's log configuration. Nomad collects logs only for VMs: the serial console and qemu's standard
// error. Other tasks get the smallest log limits, because Nomad reserves disk space even for disabled logs (100 MB for
// each task by default).
func (b *builder) logs() *api.LogConfig {
	if b.runtime.Driver != DriverQemu {
		return &api.LogConfig{MaxFiles: new(1), MaxFileSizeMB: new(1), Disabled: new(true)}
	}
	return &api.LogConfig{MaxFiles: new(logFiles), MaxFileSizeMB: new(logFileSize)}
}

// minDiskMB is the smallest ephemeral disk that Nomad accepts (nomad/structs, EphemeralDisk.Validate).
const minDiskMB = 10

// disk reserves the group's ephemeral disk: space for the logs, plus the containers' ephemeral-storage requests. Nomad
// does not limit how much space the pod really uses.
func (b *builder) disk() {
	mb := int64(0)
	for _, t := range b.group.Tasks {
		mb += int64(2 * *t.LogConfig.MaxFiles * *t.LogConfig.MaxFileSizeMB) // 2 streams: stdout and stderr
	}
	var main, initMax int64
	for _, c := range b.containers() {
		q := c.Resources.Requests[corev1.ResourceEphemeralStorage]
		if c.init && !c.sidecar {
			initMax = max(initMax, toMB(q))
		} else {
			main += toMB(q)
		}
	}
	mb += max(main, initMax) + toMB(b.pod.Spec.Overhead[corev1.ResourceEphemeralStorage])
	b.group.EphemeralDisk = &api.EphemeralDisk{
		SizeMB: new(clampInt(max(mb, minDiskMB))), Migrate: new(false), Sticky: new(false),
	}
}

// limitsDisk reports whether the pod has a limit of ephemeral-storage, or an emptyDir volume on disk with a size limit.
func (b *builder) limitsDisk() bool {
	spec := &b.pod.Spec
	limited := func(c corev1.Container) bool { return c.Resources.Limits.StorageEphemeral().Sign() > 0 }
	if slices.ContainsFunc(spec.InitContainers, limited) || slices.ContainsFunc(spec.Containers, limited) {
		return true
	}
	return slices.ContainsFunc(spec.Volumes, func(v corev1.Volume) bool {
		e := v.EmptyDir
		return e != nil && e.Medium == corev1.StorageMediumDefault && e.SizeLimit != nil && e.SizeLimit.Sign() > 0
	})
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }
