package devcluster

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	deploydev "github.com/nomad-kubelet/nomad-kubelet/deploy/dev"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/initrd"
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

// vmVersion returns a hash of the VM's definition. The VM is built again when the hash changes.
func vmVersion() string {
	h := sha256.New()
	packages, _ := deploydev.Scripts.ReadFile(guestScript) // without it, the build fails
	fmt.Fprintf(h, "%s\x00%s\x00", packages, vmBootConfig)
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
for m in ` + strings.Join(vmModules, " ") + `; do [ ! -e /lib/$m.ko ] || insmod /lib/$m.ko 2>/dev/null; done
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
/etc/home
! grep -qs public-keys /seed/meta-data || /etc/login
acpid
echo "demo-vm is up: Linux $(uname -r), http on port 8080` +
		`, address $(ip -4 -o addr show scope global | awk '{print $4}')"
# What cloud-init would do with vendor-data. It comes last, because the pod can then be ready.
[ ! -e /seed/vendor-data ] || sh /seed/vendor-data
`,

	// The system is in memory, so /root gets 128 MiB behind the image, if the disk has grown. A guest that boots from its
	// kernel can have any other disk, and leaves that alone.
	"etc/home": `#!/bin/sh
[ "$(cat /sys/block/vda/serial)" = root ] && [ "$(cat /sys/block/vda/size)" -ge 327680 ] &&
  [ "$(hexdump -s 1048619 -n 4 -e '4/1 "%c"' /dev/vda)" = ` + vmLabel + ` ] && insmod /lib/loop.ko || exit 0
losetup -o 33554432 /dev/loop0 /dev/vda
[ "$(hexdump -s 1080 -n 2 -e '"%x"' /dev/loop0)" = ef53 ] || mke2fs -b 4096 /dev/loop0 32768 >/dev/null
mount -t ext4 /dev/loop0 /root
`,

	// What cloud-init would do with ssh keys.
	"etc/login": `#!/bin/sh
hostname "$(sed 's/.*"local-hostname":"\([^"]*\).*/\1/' /seed/meta-data)"
mkdir -p /root/.ssh /etc/ssh /dev/pts
chmod 700 /root /root/.ssh
mount -t devpts devpts /dev/pts
sed '/"public-keys":\["/!d; s/.*"public-keys":\["//; s/"\]}$//; s/\\\\/\\u005c/g; s/\\"/\\u0022/g; s/","/\n/g
	s/\\u0022/"/g; s/\\u0026/\&/g; s/\\u003c/</g; s/\\u003e/>/g; s/\\t/\t/g; s/\\u005c/\\/g
	' /seed/meta-data >/root/.ssh/authorized_keys
key=/root/.ssh/host-$(sed 's/.*"instance-id":"\([^"]*\).*/\1/' /seed/meta-data | md5sum | cut -c -16)
[ -s $key ] || { rm -f /root/.ssh/host-*; dropbearkey -t ed25519 -f $key >/dev/null 2>&1; sync; }
dropbearkey -y -f $key | grep ^ssh- >/etc/ssh/ssh_host_ed25519_key.pub
dropbear -s -r $key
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
# A LAN does not replace the name servers of the pod.
[ "$serverid" = 169.254.217.1 ] || [ "$serverid" = 10.0.2.2 ] || [ ! -e /etc/resolv.conf ] || exit 0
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

// initramfs returns the VM's initial RAM disk, which contains the complete system.
func initramfs(packages vmPackages) ([]byte, error) {
	program, applets, err := busybox(packages.path("bin/busybox"))
	if err != nil {
		return nil, err
	}
	var a initrd.Archive
	for _, dir := range []string{
		"bin", "dev", "etc", "etc/acpi", "etc/acpi/PWRF", "lib", "proc", "root", "run", "seed", "sys", "tmp",
		"var", "var/log", "var/run", "www", vmLibraries,
	} {
		a.Add(dir, 0o040755, nil)
	}
	a.Add("bin/busybox", 0o100755, program)
	for _, name := range applets {
		a.Add("bin/"+name, 0o120777, []byte("busybox"))
	}
	a.Add("sbin", 0o120777, []byte("bin"))
	for name, text := range vmFiles {
		a.Add(name, 0o100755, []byte(text))
	}
	a.Add("lib64", 0o120777, []byte(vmLibraries))
	programs, err := packages.withLibraries("sbin/qemu-ga", "sbin/dropbear", "bin/dropbearkey")
	if err != nil {
		return nil, err
	}
	for _, name := range programs {
		data, err := os.ReadFile(packages.path(name))
		if err != nil {
			return nil, err
		}
		a.Add(name, 0o100755, data)
	}
	modules, err := packages.modules(append([]string{"loop"}, vmModules...))
	if err != nil {
		return nil, err
	}
	for name, data := range modules {
		a.Add("lib/"+name+".ko", 0o100644, data)
	}
	return a.Finish(), nil
}
