package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/efidisk"
)

// A vmShell runs scripts with the functions vm and k, for a namespace of the shared cluster.
type vmShell struct {
	t       *testing.T
	ns, dir string
}

func newVMShell(t *testing.T) vmShell { return vmShell{t, namespace(t, kube), t.TempDir()} }

func (s vmShell) try(script, want string) error {
	cmd := exec.CommandContext(s.t.Context(), "sh", "-ec", fmt.Sprintf(`k() { kubectl -n $0 "$@"; }
		vm() { nomad-kubelet vm -n $0 "$@"; }; limit=--timeout=%s; %s`, patient(3*time.Minute), script), s.ns)
	cmd.Dir = s.dir
	cmd.Env = []string{"KUBECONFIG=" + cluster.KubeconfigFile(), "HOME=" + s.dir, "PATH=" + binDir() + ":" + os.Getenv("PATH")}
	out, err := cmd.CombinedOutput()
	if s.t.Logf("$ %s\n%s", script, out); err != nil || !regexp.MustCompile(want).Match(out) {
		return fmt.Errorf("%s: got error %v, want none and the output %s", script, err, want)
	}
	return nil
}

func (s vmShell) do(script, want string) { s.t.Helper(); must(s.t, s.try(script, want)) }

func (s vmShell) soon(script, want string) {
	s.t.Helper()
	eventually(s.t, 2*time.Minute, script, func() error { return s.try(script, want) })
}

// A disk that cannot boot is refused before its upload, or ends the wait. Only a BIOS runs, which needs little CPU.
func TestVirtualMachineWithoutBootDevice(t *testing.T) {
	t.Parallel()
	s := newVMShell(t)
	const create = "vm create dead --cpus 10m --memory 64Mi --ssh-key none $limit --disk-file "
	s.do("qemu-img convert -O vmdk "+efidisk.New(t, "BOOTX64.EFI")+" efi.vmdk; ! "+create+"efi.vmdk", "add --uefi")
	s.do("k get statefulsets", "No resources")

	// Only the client finds out that this disk is too large. The second command has its own flags.
	s.do("head -c 20M /dev/zero | gzip >blank.gz; ! "+create+"blank.gz --disk 16Mi", `(?s)upload blank.gz: .*--disk 1Gi`)
	s.do("! "+create+"blank.gz --disk 1Gi --memory 128Mi", `^[^\n]*--memory: VM dead exists with other settings`)
	s.do("! "+create+"blank.gz --disk 1Gi", `(?s)grown to 1Gi.*Uploaded.*\| No bootable device\.\n.*\(NoBootDevice\).*--uefi`)

	s.soon("k get events --field-selector reason=NoBootDevice", "the BIOS has found no bootable device")
	s.do("k delete events --all >/dev/null; vm list", `(?s)dead +NoBootDevice +1 +64Mi +1Gi .*--uefi`)
	s.do("! vm start dead $limit", `(?s)No bootable device.*\(NoBootDevice\)`)
	s.do("nomad-kubelet doctor --config "+cluster.ConfigFile()+" || true",
		`warn +VMs whose boot has failed .*StatefulSet `+s.ns+`/dead.*\n.*NoBootDevice`)

	s.do(`k patch pvc root-dead-0 -p '{"spec": {"resources": {"requests": {"storage": "1500Ti"}}}}'`, "patched")
	s.soon("k get events --field-selector reason=VolumeResizeFailed", "1500Ti: request at most 1Pi")
	s.do("k get pvc root-dead-0 -o jsonpath={.status.capacity.storage}; vm delete dead --yes", "^1Gi")
}

// An error of cloud-init ends the wait, and lasts until cloud-init has none. A script stands in for it.
//
//test:lane e2e-long
func TestVirtualMachineWithFailedCloudInit(t *testing.T) {
	t.Parallel()
	s := newVMShell(t)
	s.do(`printf '%s\n' '#!/bin/sh' '[ ! -e /tmp/degraded ] || exit 2' 'echo status: error' '[ $2 != --long ] || echo s3cret' \
			'exit 1' >cloud-init
		k create configmap guest --from-file cloud-init
		vm create web --image `+devcluster.VMImagePath+` --cpus 100m --memory 192Mi --disk 1Gi --ssh-key none \
			--dry-run -o yaml >web.yaml
		k patch --local -f web.yaml -o yaml -p '{"spec": {"template": {
			"metadata": {"annotations": {"nomad-kubelet.io/vm-ready": "cloud-init"}},
			"spec": {"volumes": [{"name": "guest", "configMap": {"name": "guest", "defaultMode": 493}}], "containers": [{"name": "vm",
				"volumeMounts": [{"name": "guest", "mountPath": "/bin/cloud-init", "subPath": "cloud-init"}]}]}}}}' |
			k apply -f -`, "created")
	s.do("! vm start web $limit", `(?s)The console's last lines:.*\| s3cret\n.*cloud-init has failed in VM web`)
	s.do("vm list; ! k get pods,events -o yaml | grep s3cret", `web +CloudInitFailed`)
	s.do("vm exec web -- touch /tmp/degraded", "")
	s.soon("vm list", `web +Running`)
	// The words of a firmware mean nothing from a system that runs.
	s.do("vm exec web -- sh -c 'echo No bootable device. >/dev/console'; sleep 3; vm list; vm delete web --yes", `web +Running`)
}

// With --uefi, a disk of VMware boots through the client's OVMF and systemd-boot, and the VM can be suspended.
//
//test:lane e2e-long
func TestVirtualMachineWithUEFIFlag(t *testing.T) {
	t.Parallel()
	s := newVMShell(t)
	loader := debianFile(t, "/usr/lib/systemd/boot/efi/systemd-bootx64.efi", "systemd-boot-efi")
	debianFile(t, "/usr/sbin/sfdisk", "fdisk")
	s.do(`truncate -s 64M disk.raw blank.raw
		printf 'label: gpt\nstart=2048, size=120000, type=uefi\n' | /usr/sbin/sfdisk -q disk.raw
		printf 'linux /vmlinuz\ninitrd /initrd\noptions console=ttyS0 quiet no_timer_check no5lvl\n' >demo.conf
		esp='-i disk.raw@@2048S'; mformat $esp -T 120000 -h 2 -s 32 ::; mmd $esp ::EFI ::EFI/BOOT ::loader ::loader/entries
		mcopy $esp `+loader+` ::EFI/BOOT/BOOTX64.EFI; mcopy $esp demo.conf ::loader/entries
		mcopy $esp `+devcluster.VMKernelPath+` ::vmlinuz; mcopy $esp `+devcluster.VMInitrdPath+` ::initrd
		qemu-img convert -O vmdk -o subformat=streamOptimized disk.raw erp.vmdk`, "")
	const flags = " --uefi --cpus 100m --disk 1Gi --ssh-key none $limit"
	s.do("vm create erp --disk-file erp.vmdk --memory 256Mi"+flags, "VM erp is running")
	s.soon("vm exec erp -- sh -c 'ls /sys/firmware/efi; touch /tmp/kept'", "efivars")
	s.do("vm suspend erp $limit; vm start erp $limit", "(?s)Resumed.*VM erp is running")
	s.soon("vm exec erp -- ls /tmp/kept", "kept")
	s.do("vm delete erp --yes; ! vm create dead --disk-file blank.raw --memory 128Mi"+flags,
		`(?s)\(NoBootDevice\): UEFI has found no bootable device.*without --uefi`)
	s.do("vm delete dead --yes", "deleted")
}
