package devcluster

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// vmModules are the kernel modules of the demo VM. The VM loads them in this order, so list each module after its
// dependencies.
var vmModules = []string{
	"virtio_ring", "virtio", "virtio_pci_legacy_dev", "virtio_pci_modern_dev", "virtio_pci",
	"failover", "net_failover", "virtio_net", // network
	"virtio_blk",     // disks
	"cdrom", "isofs", // cloud-init's ISO
	"virtio_console",  // guest program and guest agent
	"button", "evdev", // power button
	"virtio_balloon",          // memory balloon
	"pvpanic", "pvpanic-mmio", // crash reports
	"crc16", "crc32c_generic", "libcrc32c", "mbcache", "jbd2", "ext4", // file system of volumes
	"efivarfs",               // UEFI variables
	"rng-core", "virtio-rng", // random source
}

// vmVersion returns a hash of vmFiles. The VM is built again when the hash changes.
func vmVersion() string {
	h := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(vmFiles)) {
		fmt.Fprintf(h, "%s\x00%s\x00", name, vmFiles[name])
	}
	return fmt.Sprintf("%x", h.Sum(nil))[:12]
}

// vmFiles are the text files in the demo VM's root file system. Any change to their text, even to a shell comment,
// invalidates all cached VM images.
var vmFiles = map[string]string{
	"init": "#!/bin/sh\nexec /bin/busybox init\n",

	"etc/inittab": `::sysinit:/etc/rc
ttyS0::respawn:-/bin/sh
::respawn:/etc/agent
::shutdown:/etc/rc.stop
`,

	"etc/rc": `#!/bin/sh
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
mkdir /dev/shm
chmod 1777 /tmp /dev/shm
for m in ` + strings.Join(vmModules, " ") + `; do insmod /lib/$m.ko 2>/dev/null; done
hostname demo-vm
for disk in /sys/block/vd*; do
  [ "$(cat $disk/serial)" = seed ] && mount -t iso9660 -o ro /dev/${disk##*/} /seed
done
mount -t tmpfs run /run
ip link set lo up
for card in /sys/class/net/e*; do
  [ -e "$card" ] || continue
  ip link set "${card##*/}" up
  udhcpc -i "${card##*/}" -s /etc/dhcp -t 3 -T 1 -b >/dev/null 2>&1
done
echo "<h1>Hello from a VM pod</h1><p>Linux $(uname -r), $(nproc)` +
		` CPU, $(awk '/MemTotal/{print int($2/1024)}' /proc/meminfo) MiB</p>" >/www/index.html
httpd -p 0.0.0.0:8080 -h /www
acpid
echo "demo-vm is up: Linux $(uname -r), http on port 8080` +
		`, address $(ip -4 -o addr show scope global | awk '{print $4}')"
# What cloud-init would do with vendor-data. It comes last, because the pod can then be ready.
[ ! -e /seed/vendor-data ] || sh /seed/vendor-data
`,

	// This script finds the virtio serial port for qemu's guest agent, and starts the guest agent.
	"etc/agent": `#!/bin/sh
for port in /sys/class/virtio-ports/*; do
  [ "$(cat $port/name)" = org.qemu.guest_agent.0 ] && exec qemu-ga -m virtio-serial -p /dev/${port##*/}` +
		` -t /run -f /run/agent.pid
done
sleep 1000000
`,

	// After the power button, this script ends the processes in place of init, so that the log ends with its line.
	"etc/rc.stop": `#!/bin/sh
[ ! -e /run/button ] || { kill -TERM -1; sleep 1; }
echo 'demo-vm powers off'
sync
[ ! -e /run/button ] || poweroff -f
`,

	"etc/dhcp": `#!/bin/sh
[ "$1" = bound ] || [ "$1" = renew ] || exit 0
ip addr flush dev "$interface"
ip addr add "$ip/${mask:-24}" dev "$interface"
[ -z "$mtu" ] || ip link set "$interface" mtu "$mtu"
ip link set "$interface" up
if [ -n "$staticroutes" ]; then
  set -- $staticroutes
  while [ $# -gt 1 ]; do
    via="via $2"
    [ "$2" != 0.0.0.0 ] || via=
    ip route replace "$1" $via dev "$interface"
    shift 2
  done
else
  for r in $router; do ip route replace default via "$r" dev "$interface"; done
fi
# qemu's own DHCP server does not know the pod's name servers. Read them from network-config, as cloud-init would.
seeded() { sed -n 's/.*"nameservers":{[^}]*"'$1'":\[\([^]]*\).*/\1/p' /seed/network-config | tr -d '"' | tr , ' '; }
if [ "$dns" = 10.0.2.3 ] && [ -n "$(seeded addresses)" ]; then dns=$(seeded addresses) search=$(seeded search); fi
{
  [ -z "$search" ] || echo "search $search"
  for d in $dns; do echo "nameserver $d"; done
} >/etc/resolv.conf
`,

	// busybox acpid runs this script when the power button is pressed.
	"etc/acpi/PWRF/00000080": "#!/bin/sh\ntouch /run/button\npoweroff\n",
	"etc/passwd":             "root:x:0:0:root:/root:/bin/sh\n",
	"etc/group":              "root:x:0:\n",
}

// initramfs returns the VM's initial RAM disk, which contains the complete system. The parameter `modules` is the
// directory of the kernel modules. The parameter `agent` is the path of qemu's guest agent, qemu-ga.
func initramfs(modules, agent string) ([]byte, error) {
	program, applets, err := busybox()
	if err != nil {
		return nil, err
	}
	var a cpio
	for _, dir := range []string{
		"bin", "dev", "etc", "etc/acpi", "etc/acpi/PWRF", "lib", "proc", "root", "run", "seed", "sys", "tmp",
		"var", "var/log", "var/run", "www",
	} {
		a.add(dir, 0o040755, nil)
	}
	a.add("bin/busybox", 0o100755, program)
	for _, name := range applets {
		a.add("bin/"+name, 0o120777, []byte("busybox"))
	}
	a.add("sbin", 0o120777, []byte("bin"))
	for name, text := range vmFiles {
		a.add(name, 0o100755, []byte(text))
	}
	if err := a.program("bin/qemu-ga", agent); err != nil {
		return nil, err
	}
	found := map[string]string{}
	err = filepath.WalkDir(modules, func(path string, _ fs.DirEntry, err error) error {
		if name, ok := strings.CutSuffix(filepath.Base(path), ".ko"); ok {
			found[name] = path
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, name := range vmModules {
		// Skip modules that have no file. Some kernels have these drivers built in.
		if data, err := os.ReadFile(found[name]); err == nil {
			a.add("lib/"+name+".ko", 0o100644, data)
		}
	}
	return a.gzip()
}

// cpio writes an archive in the format of initial RAM disks (newc).
type cpio struct {
	buf bytes.Buffer
	ino int
}

func (a *cpio) add(name string, mode int, data []byte) {
	a.ino++
	fmt.Fprintf(&a.buf, "070701%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x",
		a.ino, mode, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name)+1, 0)
	a.buf.WriteString(name + "\x00")
	a.pad()
	a.buf.Write(data)
	a.pad()
}

// program adds the program at path to the archive, with its shared libraries. It copies the libraries from this
// machine, where the qemu package has installed them.
func (a *cpio) program(name, path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	a.add(name, 0o100755, data)
	list, err := exec.Command("ldd", path).Output()
	if err != nil {
		return fmt.Errorf("ldd %s: %w", path, err)
	}
	added := map[string]bool{"lib": true}
	for _, line := range strings.Split(string(list), "\n") {
		if strings.Contains(line, "not found") {
			return fmt.Errorf("%s: missing library: %s", name, strings.TrimSpace(line))
		}
		for _, word := range strings.Fields(line) {
			if !filepath.IsAbs(word) {
				continue
			}
			if data, err = os.ReadFile(word); err != nil {
				return err
			}
			a.addDir(added, filepath.Dir(word)[1:])
			a.add(word[1:], 0o100755, data)
		}
	}
	return nil
}

// addDir adds a directory and its parents to the archive. The map records the added directories, so that none is
// added twice.
func (a *cpio) addDir(added map[string]bool, dir string) {
	if dir == "." || added[dir] {
		return
	}
	a.addDir(added, filepath.Dir(dir))
	a.add(dir, 0o040755, nil)
	added[dir] = true
}

func (a *cpio) pad() {
	for a.buf.Len()%4 != 0 {
		a.buf.WriteByte(0)
	}
}

func (a *cpio) gzip() ([]byte, error) {
	a.add("TRAILER!!!", 0, nil)
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	if _, err := w.Write(a.buf.Bytes()); err != nil {
		return nil, err
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}
