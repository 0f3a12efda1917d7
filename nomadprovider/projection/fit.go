package projection

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// Fit returns the part of a pod's files that is within the limits, and about the most bytes that [Writer.Files] needs
// for it. If that is not all, the error names the limit. The part then lacks the largest volumes, and containers with too
// large variables cannot start. The files of a VM have no such part. Fit copies no value and requests no token.
func (w *Writer) Fit(ctx context.Context, pod *corev1.Pod, f *translate.Files) (*translate.Files, int, error) {
	values, err := w.withoutTokens(ctx, pod, f)
	if err != nil {
		return nil, 0, err
	}
	return w.fit(pod, f, values)
}

func (w *Writer) withoutTokens(ctx context.Context, pod *corev1.Pod, f *translate.Files) (map[string][]byte, error) {
	items := slices.DeleteFunc(slices.Clone(f.Items), func(it translate.Item) bool { return it.Token != nil })
	values, _, err := w.resolve(ctx, pod, items, nil)
	return values, err
}

func (w *Writer) fit(
	pod *corev1.Pod, f *translate.Files, values map[string][]byte,
) (part *translate.Files, size int, excess error) {
	// JSON needs up to six bytes for a character, and base64 four for three.
	encoded := func(variables, files int) int { return 6*variables + files*4/3 }
	logins := w.pullSecretBytes(pod)
	var variables, files int
	if f.VM != nil {
		for _, d := range f.VM.Disks {
			variables, files = variables+programBytes(d.Program, values), files+fileBytes(d.Files, values)
		}
		if err := limits.VMBytes.Check(variables + logins + files); err != nil {
			return nil, 0, err
		}
		return f, encoded(variables+logins, files), nil
	}
	part = &translate.Files{Items: f.Items}
	for _, c := range f.Containers {
		n := 0
		if c.Program != nil {
			n = logins + programBytes(c.Program, values)
			for _, v := range c.ImageVolumes {
				n += logins + len(v.Name) + len(v.Image.Name)
			}
		}
		for _, v := range c.SubPaths {
			n += valueBytes(v, values)
		}
		if err := limits.VariableBytes.Check(variables + n); err != nil {
			excess = fmt.Errorf("container %s: %w", c.Task, err)
			c.Invalid, c.Program, c.SubPaths, n = err.Error(), nil, nil, 0
		}
		variables, part.Containers = variables+n, append(part.Containers, c)
	}
	sizes, fits := map[string]int{}, map[string]bool{}
	for _, v := range f.Volumes {
		sizes[v.Name] = fileBytes(v.Files, values)
	}
	bySize := func(a, b translate.FileVolume) int { return sizes[a.Name] - sizes[b.Name] }
	for _, v := range slices.SortedStableFunc(slices.Values(f.Volumes), bySize) {
		if err := limits.FileBytes.Check(files + sizes[v.Name]); err != nil {
			excess = fmt.Errorf("spec.volumes[%s]: %w", v.Name, err)
			break
		}
		files, fits[v.Name] = files+sizes[v.Name], true
	}
	part.Volumes = slices.DeleteFunc(slices.Clone(f.Volumes), func(v translate.FileVolume) bool { return !fits[v.Name] })
	return part, encoded(variables, files), excess
}

// pullSecretBytes returns the size of the pod's pull secrets. Each container can get all their logins.
func (w *Writer) pullSecretBytes(pod *corev1.Pod) (n int) {
	for _, s := range pod.Spec.ImagePullSecrets {
		for _, key := range []string{corev1.DockerConfigJsonKey, corev1.DockerConfigKey} {
			value, _ := w.objects.value(refOf(pod, secret, s.Name), key)
			n += len(value)
		}
	}
	return n
}

func fileBytes(files []translate.VolumeFile, values map[string][]byte) (n int) {
	for _, f := range files {
		n += len(f.Path) + len(f.Data) + len(values[f.Item])
	}
	return n
}

func programBytes(p *translate.Program, values map[string][]byte) (n int) {
	if p == nil {
		return 0
	}
	for _, v := range p.Env {
		n += len(v.Name) + valueBytes(v.Value, values)
	}
	for _, word := range p.Words {
		n += valueBytes(word, values)
	}
	return n
}

func valueBytes(v translate.Value, values map[string][]byte) (n int) {
	for _, p := range v {
		n += len(p.Text) + len(values[p.Item])
	}
	return n
}
