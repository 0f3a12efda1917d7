package translate

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
)

// machinesOf returns what the saved memories of a plain VM and of one with all devices rely on.
func machinesOf(t *testing.T, attribute string) string {
	t.Helper()
	var out strings.Builder
	for _, all := range []bool{false, true} {
		pod, in := readCase(t, "testdata/vm-definitions/base")
		in.Claims["root"].Volume.CSI.VolumeAttributes[vmdefinition.Attribute] = attribute
		if all {
			const file = "/var/lib/images/file"
			for name, value := range map[string]string{
				"firmware": file, "firmware-vars": file, "kernel": file, "initrd": file, "cmdline": "quiet",
				"tpm": "true", "screen": "true", "disk-bus": "sata", "network-card": "e1000", "hugepages": "true",
				"cpu-topology": "1,1,1", "cds": file + "\nhttps://example.com/cd.iso",
			} {
				pod.Annotations[annotationVM+name] = value
			}
			c := &pod.Spec.Containers[0]
			c.Command, c.Args, c.WorkingDir = []string{"sleep"}, []string{"1d"}, "/data"
			in.Node.HostAccess.HugePages = "/dev/hugepages"
			in.Node.Runtimes["nomad-vm"] = Runtime{
				Driver: DriverQemu, Config: map[string]any{ConfigNetwork: VMNetworkTap, ConfigMachineType: "q35"},
			}
		}
		result, err := Job(pod, in)
		if err != nil {
			t.Fatal(err)
		}
		task, s := result.Job.TaskGroups[0].Tasks[0], result.Files.VM.Machine.Root.Suspend
		args := task.Config["args"].([]string)
		for i, arg := range args {
			args[i], _, _ = strings.Cut(arg, ",dnssearch=") // no fingerprint has the value of -netdev
			if strings.Contains(arg, qemuBefore("12")) {    // a memory fits only one version of qemu
				args[i] = onClient(t, arg, "11.2.0", nil)
			}
		}
		if task.Config["accelerator"] == "${meta."+AcceleratorMeta+"}" { // the client fills it in
			task.Config["accelerator"] = AcceleratorTCG
		}
		// Nomad makes further arguments from the task's memory and configuration.
		fmt.Fprintf(&out, "definition: %d\nguest: %s\nmemory: %d\n", s.Definition, s.Guest, *task.Resources.MemoryMB)
		for _, key := range sortedKeys(task.Config) {
			fmt.Fprintf(&out, "%s: %s\n", key, strings.ReplaceAll(fmt.Sprint(task.Config[key]), " -", "\n  -"))
		}
	}
	return out.String()
}

// A VM gets the machine with which the memory in its volume was saved. -update only adds the file of a new version.
func TestVMDefinitions(t *testing.T) {
	versions := map[string]int{"": vmdefinition.First, "1000": vmdefinition.Latest}
	for version := vmdefinition.First; version <= vmdefinition.Latest; version++ {
		versions[strconv.Itoa(version)] = version
	}
	for attribute, version := range versions {
		got, file := machinesOf(t, attribute), fmt.Sprintf("testdata/vm-definitions/%d.txt", version)
		want, err := os.ReadFile(file)
		if errors.Is(err, fs.ErrNotExist) && *update {
			want, err = []byte(got), os.WriteFile(file, []byte(got), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(string(want), got); diff != "" {
			t.Errorf("definition %d has changed, so its suspended VMs cannot resume: raise vmdefinition.Latest, "+
				"and make the change depend on builder.vmDefinition:\n%s", version, diff)
		}
	}
}

// The second definition only adds arguments to the first one, so that it can load the memory of that one.
func TestVMDefinitionsOnlyAdd(t *testing.T) {
	added := regexp.MustCompile(`(?s)\n  -device ` + vmdefinition.RandomSource + `.*?(\n  -sandbox)|definition: \d+`)
	want := added.ReplaceAllString(machinesOf(t, ""), "$1")
	got := added.ReplaceAllString(machinesOf(t, strconv.Itoa(vmdefinition.Second)), "$1")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
