package translate

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Upkeep returns the files and the items of a pod that already has a job. The result has no job and no notes. The pod's
// annotations, and the network and the runtime of the node, must be those that the job was made with.
//
// Upkeep rejects nothing. It returns a [*MissingError] if an object is missing, or if a value that may change has become
// invalid. Such a value is never used.
func Upkeep(pod *corev1.Pod, in Inputs) (*Result, error) {
	b := upkeepBuilder(in.Size.Pod(pod), in)
	if b.machine != nil {
		b = b.withUsableBoot()
		for _, v := range pod.Spec.Volumes {
			b.awaitCorrection(b.rejectionsOf(b.volumes[v.Name]))
		}
	} else {
		b.pendingClaims = nil // the job has the claims of containers
	}
	if err := b.used.variables.err; err != nil && len(b.inputs) == 0 { // otherwise, it holds back only the container
		b.addMissing("%v", err)
	}
	b.job, b.rejections, b.notes = nil, nil, nil
	return b.result()
}

func upkeepBuilder(pod *corev1.Pod, in Inputs) *builder {
	b := newBuilder(pod, in)
	b.admitted = true
	b.findRuntime()
	b.newJob()
	b.network()
	b.collectVolumes()
	for _, c := range b.containers() {
		if image := b.image(c); image != c.Image {
			spec := *c.Container
			spec.Image, c.Container = image, &spec
		}
		b.task(c)
	}
	if b.runtime.Driver == DriverDocker && b.hasInputs() {
		b.ephemeralInputs()
	}
	return b
}

// withUsableBoot handles an invalid image or invalid user-data of a VM. Before the first start, the VM waits for a
// correction. Afterwards it has its disks and needs neither, so the result leaves them out.
func (b *builder) withUsableBoot() *builder {
	started := func(s corev1.ContainerStatus) bool { return s.ContainerID != "" }
	invalid := slices.Concat(b.boot.image, b.boot.userData)
	if len(invalid) == 0 || !slices.ContainsFunc(b.pod.Status.ContainerStatuses, started) {
		b.awaitCorrection(invalid)
		return b
	}
	pod := *b.pod
	if len(b.boot.image) > 0 {
		pod.Spec.Containers, pod.Status.ContainerStatuses = slices.Clone(pod.Spec.Containers), nil
		pod.Spec.Containers[0].Image = vmNoImage
	}
	if len(b.boot.userData) > 0 {
		pod.Annotations = maps.Clone(pod.Annotations)
		delete(pod.Annotations, AnnotationVMUserDataFrom)
	}
	return upkeepBuilder(&pod, b.in)
}

// bootProblems has what is wrong with the inputs of a VM's first boot.
type bootProblems struct{ image, userData []Rejection }

// problemsOf runs a step of the translation. For an admitted pod, it takes what the step has rejected or missed, and
// returns it.
func (b *builder) problemsOf(field string, step func()) []Rejection {
	if !b.admitted {
		step()
		return nil
	}
	rejections, missing := b.rejections, b.missing
	b.rejections, b.missing = nil, nil
	step()
	problems := b.rejections
	for _, message := range b.missing {
		problems = append(problems, Rejection{Field: field, Reason: message})
	}
	b.rejections, b.missing = rejections, missing
	return problems
}

func (b *builder) awaitCorrection(problems []Rejection) {
	for _, r := range problems {
		b.addMissing("%s: %s", r.Field, r.Reason)
	}
}
