package e2e

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	picture "image"
	"image/png"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

var screenshot = flag.String("screenshot", "", "file for the screen of TestVirtualMachineInstaller (docs/vms/vm-screen.png)")

// debianFile installs the package of a file, unless the file exists.
func debianFile(t *testing.T, path, pkg string) string {
	t.Helper()
	need := []devcluster.Prerequisite{{What: path, Package: pkg, Present: func() bool { return fileExists(path) }}}
	if err := devcluster.Require(t.Context(), need, true, os.Stdout); err != nil {
		t.Fatal(err)
	}
	return path
}

// The UEFI variables and the TPM of a VM are kept with its root disk, over a resume and over a boot.
//
//test:lane e2e-long
func TestVirtualMachineUEFI(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	debianFile(t, "/usr/bin/swtpm", "swtpm")
	allowed := filepath.Join(devcluster.VMImageDir, ns)
	if err := os.Symlink(filepath.Dir(debianFile(t, "/usr/share/OVMF/OVMF_VARS_4M.fd", "ovmf")), allowed); err != nil {
		t.Fatal(err)
	}
	defer os.Remove(allowed)
	createRuntimeClass(t, kube, q35Class)
	createClaim(t, ns, newClaim("root", "64Mi"))
	uefi := func(p *corev1.Pod) {
		p.Spec.RuntimeClassName = new(q35Class)
		p.Annotations[translate.AnnotationVMFirmware] = allowed + "/OVMF_CODE_4M.fd"
		p.Annotations[translate.AnnotationVMFirmwareVars] = allowed + "/OVMF_VARS_4M.fd"
		p.Annotations[translate.AnnotationVMTPM] = "true"
		p.Annotations[translate.AnnotationVMScreen] = "true"
		p.Annotations[translate.AnnotationVMDiskBus] = "sata"
	}
	const (
		mount    = "mount -t efivarfs none /sys/firmware/efi/efivars 2>/dev/null; "
		variable = "/sys/firmware/efi/efivars/Test-12345678-1234-1234-1234-123456789abc"
		// TPM2_ReadClock. Byte 29 of the response counts the boots of this TPM.
		boots = `exec 3<>/dev/tpm0; printf '\200\1\0\0\0\12\0\0\1\201' >&3; ` +
			`dd bs=64 count=1 <&3 2>/dev/null | od -An -tu1 -j29 -N1 | tr -d ' '`
		read = mount + "tail -c 4 " + variable + "; " + boots
	)
	p := bootVM(t, ns, "first", suspending, uefi)
	if got := inGuest(t, p, mount+`printf '\7\0\0\0kept' >`+variable+"; "+read); got != "kept1" {
		t.Errorf("the first pod: got variable and boots %q, want kept1", got)
	}
	deleteVM(t, p)
	p = bootVM(t, ns, "resumed", suspending, uefi)
	if got := inGuest(t, p, read); got != "kept1" {
		t.Errorf("after a resume: got variable and boots %q, want kept1", got)
	}
	_, dir := volumeOf(t, ns, "root")
	if n := len(swtpmOf(dir)); n != 1 {
		t.Errorf("got %d processes of swtpm, want 1", n)
	}
	deleteVM(t, p)
	p = bootVM(t, ns, "booted", suspending, uefi, func(p *corev1.Pod) {
		delete(p.Annotations, translate.AnnotationVMOnStop)
	})
	if got := inGuest(t, p, read); got != "kept2" {
		t.Errorf("after a boot: got variable and boots %q, want kept2", got)
	}
	if err := syscall.Kill(pidOf(t, qemuOf(t, p)), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	eventually(t, 20*time.Second, "swtpm ends with qemu", func() error {
		if left := swtpmOf(dir); len(left) > 0 {
			return fmt.Errorf("got processes %q", left)
		}
		return nil
	})
}

// swtpmOf returns the processes that have the TPM state of a volume.
func swtpmOf(volume string) (out []string) {
	state, _ := os.Stat(filepath.Join(volume, "tpm"))    // nil equals no file
	files, _ := filepath.Glob("/proc/[0-9]*/root/state") // the pattern is valid
	for _, file := range files {
		if dir, err := os.Stat(file); err == nil && os.SameFile(dir, state) {
			out = append(out, file)
		}
	}
	return out
}

// installerCD returns a directory with cd.iso, which boots the demo VM with "from=cd" in its command line.
func installerCD(t *testing.T) string {
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `mkdir cd; cp "$@" cd
printf 'DEFAULT a\nLABEL a\nLINUX demo.vmlinuz\nINITRD demo.initrd\nAPPEND console=ttyS0 quiet no_timer_check from=cd\n' >cd/isolinux.cfg
genisoimage -quiet -R -J -b isolinux.bin -no-emul-boot -boot-load-size 4 -boot-info-table -o cd.iso cd`, "sh",
		devcluster.VMKernelPath, devcluster.VMInitrdPath, debianFile(t, "/usr/lib/ISOLINUX/isolinux.bin", "isolinux"),
		debianFile(t, "/usr/lib/syslinux/modules/bios/ldlinux.c32", "syslinux-common"))
	debianFile(t, "/usr/bin/genisoimage", "genisoimage")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build the CD: %v: %s", err, out)
	}
	return dir
}

// A VM with an empty disk boots from its CD, and one with a system from its SATA disk. port-forward reaches the screen
// and the keyboard, but the pod's address does not.
//
//test:lane e2e-long
func TestVirtualMachineInstaller(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	web := httptest.NewServer(http.FileServer(http.Dir(installerCD(t))))
	defer web.Close()
	boot := func(name, image string) *corev1.Pod {
		return bootVM(t, ns, name, cpu("100m"), func(p *corev1.Pod) {
			p.Spec.Containers[0].Image = image
			p.Annotations = map[string]string{
				translate.AnnotationVMCDs: web.URL + "/cd.iso", translate.AnnotationVMScreen: "true",
				translate.AnnotationVMDiskBus: "sata", translate.AnnotationVMNetworkCard: "e1000",
			}
		})
	}
	empty := boot("empty", "scratch")
	if got := inGuest(t, empty, "cat /proc/cmdline"); !strings.Contains(got, "from=cd") {
		t.Errorf("an empty disk: got command line %q, want that of the CD", got)
	}
	user := checkConfined(t, empty)
	deleteVM(t, empty)
	p := boot("installed", devcluster.VMImagePath)
	// The guest's kernel has no drivers for these devices: 2922 is the SATA controller, and 100e the e1000.
	got := inGuest(t, p, "cat /proc/cmdline /sys/bus/pci/devices/*/device /sys/block/vd*/serial")
	if strings.Contains(got, "from=cd") || strings.Contains(got, "root") || !strings.Contains(got, "0x2922") ||
		!strings.Contains(got, "0x100e") {
		t.Errorf("got %q, want a boot from the SATA disk, and an e1000", got)
	}
	if checkConfined(t, p) == user {
		t.Errorf("two VMs have user %s", user)
	}

	address := net.JoinHostPort(p.Status.PodIP, fmt.Sprint(vmspec.ScreenPort))
	if conn, err := net.DialTimeout("tcp", address, 5*time.Second); err == nil {
		conn.Close()
		t.Errorf("%s is open", address)
	}
	inGuest(t, p, `printf '\033c' >/dev/tty1; setsid sh -c 'exec sh -i <>/dev/tty1 >&0 2>&0' </dev/null >/dev/null 2>&1 &`)
	v := dialVNC(t, strings.TrimPrefix(forwardTo(t, p, vmspec.ScreenPort), "http://"))
	before := litPixels(v.screen(t))
	v.typeKeys(t, "uname -sr; free -m; touch /tmp/typed\n")
	var screen *picture.RGBA
	eventually(t, time.Minute, "the guest has the keys, and the screen shows the output", func() error {
		out, _, _ := execIn(t, p, "c", nil, "ls", "/tmp")
		if screen = v.screen(t); !strings.Contains(out, "typed") || litPixels(screen) < before+2000 {
			return fmt.Errorf("got files %q, and %d lit pixels after %d", out, litPixels(screen), before)
		}
		return nil
	})
	if *screenshot != "" {
		var file bytes.Buffer
		if err := errors.Join(png.Encode(&file, screen), os.WriteFile(*screenshot, file.Bytes(), 0o644)); err != nil {
			t.Error(err)
		}
	}
	deleteVM(t, p)
}

func litPixels(screen *picture.RGBA) (n int) {
	for i := 0; i < len(screen.Pix); i += 4 {
		if screen.Pix[i] > 0 {
			n++
		}
	}
	return n
}
