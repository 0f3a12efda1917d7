package translate

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	"github.com/zclconf/go-cty/cty"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// A VM gets a definition that its agent can run, and never an earlier one than its memory may have.
func TestChoiceOfVMDefinition(t *testing.T) {
	const old, current, shared = agentversion.SecondMachine - 1, agentversion.SecondMachine, "shared"
	for name, c := range map[string]struct {
		onStop, volume, asked string
		oldest, newest, want  int
	}{
		"upgraded pool":               {vmShutDown, "1", "", current, current, 2},
		"mixed pool":                  {vmShutDown, "2", "", old, current, 1},
		"old pool that is not ready":  {vmShutDown, "2", "", 0, old, 1},
		"old volume":                  {vmSuspend, "", "", current, current, 1},
		"old volume with annotation":  {vmSuspend, "", "2", current, current, 2},
		"new volume in an old pool":   {vmSuspend, "2", "", old, old, 2},
		"shared volume":               {vmSuspend, shared, "", current, current, 2},
		"shared volume in mixed pool": {vmSuspend, shared, "", old, current, 2},
		"shared volume in old pool":   {vmSuspend, shared, "", old, old, 1},
	} {
		pod, in := readCase(t, "testdata/vm-definitions/base")
		pod.Annotations[AnnotationVMOnStop], in.Node.Agent, in.Node.NewestAgent = c.onStop, c.oldest, c.newest
		root := in.Claims["root"].Volume
		if root.CSI.VolumeAttributes[vmdefinition.Attribute] = c.volume; c.volume == shared {
			root.CSI, root.NFS = nil, &corev1.NFSVolumeSource{Server: "nas", Path: "/vms"}
			in.Node.HostAccess.NFSServers = []string{"nas"}
		}
		if c.asked != "" {
			pod.Annotations[AnnotationVMDefinition] = c.asked
		}
		result, err := Job(pod, in)
		if err != nil {
			t.Fatal(name, err)
		}
		needsNew := slices.ContainsFunc(result.Job.Constraints, func(k *api.Constraint) bool { return k.RTarget == ">= 6" })
		if got := result.Files.VM.Definition; got != c.want || needsNew != (got == 2) {
			t.Errorf("%s: got definition %d, want %d; requires the new agent: %t", name, got, c.want, needsNew)
		}
	}
	pod, in := readCase(t, "testdata/vm-url")
	pod.Annotations[AnnotationVMDefinition] = "0"
	if _, err := Job(pod, in); err == nil || !strings.Contains(err.Error(), "use 1 or 2 or 3") {
		t.Errorf("an unknown definition: got error %v", err)
	}
}

// A VM whose disks leave no PCI slots for the second definition keeps the first, unless it asks for the second.
func TestVMSlots(t *testing.T) {
	for _, c := range []struct {
		disks, gets      int
		definition, want string
	}{
		{20, 2, "", ""}, {21, 1, "", ""}, {23, 1, "", ""}, {24, 0, "", "use fewer"},
		{20, 2, "2", ""}, {21, 0, "2", AnnotationVMDefinition}, {23, 1, "1", ""}, {24, 0, "1", "use fewer"},
	} {
		pod, in := readCase(t, "testdata/vm-url")
		if c.definition != "" {
			pod.Annotations[AnnotationVMDefinition] = c.definition
		}
		for i := range c.disks {
			name, container := fmt.Sprint("d", i), &pod.Spec.Containers[0]
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{
				Name: name, VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}},
			})
			container.VolumeMounts = append(container.VolumeMounts, corev1.VolumeMount{Name: name, MountPath: "/" + name})
		}
		result, err := Job(pod, in)
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%+v: got error %v", c, err)
		}
		if err != nil {
			continue
		}
		noted := strings.Contains(fmt.Sprint(result.Notes), "PCI slots")
		if got := result.Files.VM.Definition; got != c.gets || noted != (got == 1 && c.definition == "") {
			t.Errorf("%+v: got definition %d with the notes %v", c, got, result.Notes)
		}
	}
}

// The UUID lasts with the root volume. A client gets the option only if it allows it.
func TestVMUUID(t *testing.T) {
	pod, in := readCase(t, "testdata/vm-definitions/base")
	pod.Annotations[AnnotationVMDefinition] = "2"
	options := func(allowed string) string {
		args := onClient(t, strings.Join(mustTask(t, pod, in).Config["args"].([]string), " "), "7.2.22",
			map[string]cty.Value{vmdefinition.FirmwareMeta: cty.StringVal(allowed)})
		return strings.Join(regexp.MustCompile(`-(uuid|global) \S+`).FindAllString(args, -1), " ")
	}
	first := options("true")
	if pod.UID = "next"; !strings.HasPrefix(first, "-uuid") || options("true") != first || options("") != "" {
		t.Errorf("got %q, then %q, and %q without the metadata", first, options("true"), options(""))
	}
	if in.Claims["root"].Volume.CSI.VolumeHandle = "clone"; options("true") == first {
		t.Error("another volume has the same UUID")
	}
}
