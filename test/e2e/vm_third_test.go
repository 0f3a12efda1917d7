package e2e

import (
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// qemuProcess is the directory of a VM's qemu in /proc.
type qemuProcess string

func qemuProcessOf(t *testing.T, p *corev1.Pod) qemuProcess {
	return qemuProcess(fmt.Sprint("/proc/", pidOf(t, qemuOf(t, p))))
}

// file returns a path for a file of the task. qemu works in its root directory, which is below it.
func (q qemuProcess) file(name string) string {
	return string(q) + "/cwd/" + strings.Repeat("../", strings.Count(vmspec.Jail, "/")+1) + name
}

// ask returns the answer of qemu's text monitor.
func (q qemuProcess) ask(t *testing.T, command string) string {
	t.Helper()
	conn, err := net.Dial("unix", q.file(vmspec.Monitor))
	must(t, err)
	defer conn.Close()
	must(t, conn.SetDeadline(time.Now().Add(patient(10*time.Second))))
	_, err = io.WriteString(conn, command+"\n")
	var answer []byte
	for buffer := make([]byte, 1<<16); err == nil && strings.Count(string(answer), "(qemu) ") < 2; {
		var n int
		n, err = conn.Read(buffer)
		answer = append(answer, buffer[:n]...)
	}
	must(t, err)
	return string(answer)
}

// wantThirdMachine checks what the third version of the machine lacks, and how qemu has opened the root disk.
func wantThirdMachine(t *testing.T, p *corev1.Pod) {
	t.Helper()
	q := qemuProcessOf(t, p)
	devices := q.ask(t, "info qtree")
	for _, legacy := range []string{"isa-fdc", "isa-parallel", "vmport", "ide-cd", "piix3-ide"} {
		if strings.Contains(devices, "dev: "+legacy) || !strings.Contains(devices, "dev: VGA") {
			t.Errorf("want a graphics card, and no %s:\n%s", legacy, devices)
		}
	}
	if got := inGuest(t, p, "grep -cwE 'svm|vmx' /proc/cpuinfo; true"); got != "0" {
		t.Error("the guest has nested virtualization")
	}
	if got := inGuest(t, p, "grep -c 'TLB size' /proc/cpuinfo; true"); got != "1" {
		t.Error("the CPU lacks its extended leaves")
	}
	flags := onClientMachine(t, `for fd in $1/fd/*; do
		case $(readlink $fd) in */root.qcow2) awk '/^flags/ { print $2 }' $1/fdinfo/${fd##*/}; break; esac; done`, string(q))
	if n, _ := strconv.ParseInt(strings.TrimSpace(flags), 8, 64); n&syscall.O_DIRECT == 0 {
		t.Errorf("the root disk has the flags %q, want O_DIRECT", flags)
	}
}

// The third version of the machine leaves the client its page cache, and returns memory and disk space. The second one
// is the control.
//
//test:lane e2e-long
func TestVirtualMachineReturnsResources(t *testing.T) {
	ns := namespace(t, kube)
	for _, version := range []string{"2", "3"} {
		p := bootVM(t, ns, "v"+version, definition(version), func(p *corev1.Pod) {
			r := p.Spec.Containers[0].Resources.Requests
			r[corev1.ResourceMemory], r[corev1.ResourceEphemeralStorage] = resource.MustParse("768Mi"), resource.MustParse("1200Mi")
		})
		q := qemuProcessOf(t, p)
		disk := q.file("local/root.qcow2")
		mebibytes := func(script string, unit int) int {
			n, err := strconv.Atoi(strings.TrimSpace(onClientMachine(t, script, disk, string(q))))
			must(t, err)
			return n * unit >> 20
		}
		resident := func() int { return mebibytes(`awk '/^RssAnon/ { print $2 }' $2/status`, 1024) }

		inGuest(t, p, "mkdir /ram; mount -t tmpfs -o size=600m ram /ram; dd if=/dev/zero of=/ram/file bs=1M count=512")
		full := resident()
		inGuest(t, p, "umount /ram")
		time.Sleep(time.Minute)
		freed := resident()

		inGuest(t, p, "mkdir /disk; mke2fs -b 4096 /dev/vda; mount -t ext4 /dev/vda /disk")
		for part := range 8 {
			inGuest(t, p, fmt.Sprintf("dd if=/dev/zero of=/disk/%d bs=1M count=128 conv=fsync", part))
		}
		onClientMachine(t, "dd if=$1 iflag=nocache count=0 2>&1", disk)
		for part := range 8 {
			inGuest(t, p, fmt.Sprintf("dd if=/disk/%d of=/dev/null bs=1M iflag=direct", part))
		}
		cached := mebibytes("fincore -nb -o RES $1", 1)

		inGuest(t, p, "rm /disk/[0-9]; sync; fstrim /disk; sync")
		info, err := os.Stat(disk)
		must(t, err)
		trimmed := int(info.Sys().(*syscall.Stat_t).Blocks * 512 >> 20)

		t.Logf("version %s: %d MiB of page cache; qemu has %d MiB, and had %d; the disk takes %d MiB", version, cached, freed,
			full, trimmed)
		for what, small := range map[string]bool{"page cache": cached < 64, "memory": freed < full-384, "disk": trimmed < 128} {
			if small != (version == "3") {
				t.Errorf("version %s returns the %s: %t", version, what, small)
			}
		}
		deleteVM(t, p)
	}
}
