package translate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	"github.com/zclconf/go-cty/cty"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// A guest keeps the hardware of its root volume, whatever the pool can run.
func TestChoiceOfThirdMachine(t *testing.T) {
	const none, shared = "none", "shared"
	for _, c := range []struct {
		volume, onStop, features string
		pool, want               int
	}{
		{none, "", "", 3, 3}, {none, "", "", 2, 2}, {none, "", "", 0, 2}, {none, "", "hyperv", 2, 3},
		{"", vmShutDown, "", 3, 2}, {"2", vmShutDown, "", 3, 2}, {"2", vmSuspend, "", 3, 2}, {"", vmSuspend, "", 3, 1},
		{"3", vmShutDown, "", 2, 3}, {"3", vmSuspend, "pmu", 2, 3},
		{shared, vmShutDown, "", 3, 2}, {shared, vmSuspend, "", 3, 2},
		{"2", vmShutDown, "hyperv", 3, 0}, {none, "", "hyperv,fast", 3, 0},
	} {
		pod, in := readCase(t, "testdata/vm-url")
		if c.volume != none {
			pod, in = readCase(t, "testdata/vm-definitions/base")
			pod.Annotations[AnnotationVMOnStop] = c.onStop
			root := in.Claims["root"].Volume
			if root.CSI.VolumeAttributes[vmdefinition.Attribute] = c.volume; c.volume == shared {
				root.CSI, root.NFS = nil, &corev1.NFSVolumeSource{Server: "nas", Path: "/vms"}
				in.Node.HostAccess.NFSServers = []string{"nas"}
			}
		}
		pod.Annotations[annotationVMCPUFeatures] = c.features
		in.Node.Agent, in.Node.VMDefinition = agentversion.Current, c.pool
		result, err := Job(pod, in)
		if c.want == 0 || err != nil {
			if c.want != 0 || !strings.Contains(fmt.Sprint(err), annotationVMCPUFeatures) {
				t.Errorf("%+v: got error %v", c, err)
			}
			continue
		}
		waits := slices.ContainsFunc(result.Job.Constraints, func(k *api.Constraint) bool {
			return strings.Contains(k.LTarget, vmdefinition.MachineMeta)
		})
		if got := result.Files.VM.Definition; got != c.want || waits != (got == 3) {
			t.Errorf("%+v: got definition %d; requires a client for the third: %t", c, got, waits)
		}
	}
}

// qemu is asked only for what its client has.
func TestThirdMachineFollowsClient(t *testing.T) {
	pod, in := readCase(t, "testdata/vm-definitions/base")
	pod.Annotations[AnnotationVMDefinition] = "3"
	in.Node.Runtimes["nomad-vm"] = Runtime{Driver: DriverQemu, Config: map[string]any{ConfigNetwork: VMNetworkTap}}
	line := strings.Join(mustTask(t, pod, in).Config["args"].([]string), " ")
	for ability, want := range map[vmdefinition.Ability]string{
		vmdefinition.VhostNet: "downscript=no,vhost=on", vmdefinition.DirectVolumes: "id=root,discard=unmap" + vmdefinition.Direct,
	} {
		meta := map[string]cty.Value{AcceleratorMeta: cty.StringVal(AcceleratorKVM)}
		without := onClient(t, line, "7.2.22", meta)
		meta[ability.Meta()] = cty.StringVal("true")
		if with := onClient(t, line, "7.2.22", meta); !strings.Contains(with, want) || strings.Contains(without, want) {
			t.Errorf("want %q only with %s. Got:\n%s\nand without it:\n%s", want, ability, with, without)
		}
	}
}
