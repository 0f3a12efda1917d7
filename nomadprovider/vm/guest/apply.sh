#!/bin/sh
# Applies the archive that was unpacked at $1. It updates the files of volumes. If
# $2 is boot, it also mounts the volumes and disks, and starts the guest program and
# the command. It writes errors to stderr. After a resume, $3 is the time, and $4 is
# the MAC of the card that needs a new address, or empty. If the VM keeps its address,
# that follows after a space.
from=$1 when=$2 now=$3 mac=${4% *} kept=${4#* }
base=/run/nomad-kubelet
status=0 count=0 order= failure= ungrown=

fail() {
	status=1 failure=${failure:-$*}
	[ "$when" != boot ] || echo "nomad-kubelet: $*" >/dev/console
	echo "$*" >&2
}

# files NAME updates the files of a volume atomically, as the kubelet does: the
# link ..data points to the current version, and each file is a link through it.
files() {
	new=$from/volumes/$1 vol=$base/volumes/$1
	mkdir -p "$new" "$vol" || { fail "volume $1: creating the directory failed"; return; }
	chmod 755 "$new" "$vol"
	version=$(readlink "$vol/..data")
	if [ -z "$version" ] || ! diff -r "$new" "$vol/$version" >/dev/null 2>&1; then
		version=..$(date +%s).$$
		rm -f "$vol/..next" # of an interrupted update
		mv "$new" "$vol/$version" && ln -s "$version" "$vol/..next" && mv -f -T "$vol/..next" "$vol/..data" ||
			{ fail "volume $1: updating the files failed"; return; }
	fi
	# Also without a change, because the last update may have been interrupted here.
	for file in "$vol/$version"/* "$vol/$version"/.[!.]*; do
		name=${file##*/}
		[ ! -e "$file" ] || [ -L "$vol/$name" ] || ln -s "..data/$name" "$vol/$name"
	done
	for link in "$vol"/* "$vol"/.[!.]*; do
		[ -e "$link" ] || rm -f "$link"
	done
	for old in "$vol"/..[0-9]*; do
		[ "$old" = "$vol/$version" ] || rm -rf "$old"
	done
}

# disk NAME SERIAL mounts the disk of a volume. It creates a file system if the
# disk is empty.
disk() {
	[ "$when" = boot ] || return
	at=$base/disks/$1
	find_disk "$2" || { fail "volume $1: disk not found"; return; }
	mkdir -p "$at"
	mounted "$at" && return
	if [ "$(head -c 65536 "$dev" | wc -c)" -ne 65536 ]; then
		fail "volume $1: reading the disk failed"
		return
	elif [ "$(head -c 65536 "$dev" | tr -d '\0' | wc -c)" -eq 0 ]; then
		{ mkfs.ext4 -q -F "$dev" || mke2fs -F "$dev"; } >/dev/null 2>&1 ||
			{ fail "volume $1: creating a file system on the disk failed"; return; }
		mount_disk "$dev" "$at" && chmod 777 "$at" && rmdir "$at/lost+found" && return
	else
		# The claim may have grown. resize2fs is optional, and fails for a read-only disk.
		mount_disk "$dev" "$at" && { resize2fs "$dev" >/dev/null 2>&1 || ungrown="$ungrown $2"; return; }
	fi
	fail "volume $1: mounting the disk failed"
}

# find_disk SERIAL sets dev.
find_disk() {
	dev=
	for d in /sys/block/vd*; do
		serial=
		{ read -r serial <"$d/serial"; } 2>/dev/null
		[ "$serial" != "$1" ] || dev=/dev/${d##*/}
	done
	[ -n "$dev" ]
}

mount_disk() { mount -t ext4 "$1" "$2" 2>/dev/null || mount "$1" "$2"; }

# memory NAME OPTIONS creates a volume in the guest's memory.
memory() {
	[ "$when" = boot ] || return
	mkdir -p "$base/disks/$1"
	mounted "$base/disks/$1" || mount -t tmpfs -o "$2" tmpfs "$base/disks/$1" || fail "volume $1: mounting tmpfs failed"
}

# show SOURCE TARGET MODE asks for a volume, or a path in it, at the container's mount
# path.
show() {
	[ "$when" = boot ] || return
	count=$((count + 1))
	eval "source_$count=\$1 target_$count=\$2 mode_$count=\$3"
	order="$order ${#2}:$count"
}

# each FUNCTION calls a function with the arguments of each show. Short paths come
# first, because a parent that is mounted later would hide the mounts below it.
each() {
	for n in $(printf '%s\n' $order | sort -n); do
		n=${n#*:}
		eval "$1 \"\$source_$n\" \"\$target_$n\" \"\$mode_$n\""
	done
}

attach() {
	source=$base/$1
	# cloud-init can run this script twice. A mount at /run would hide the pod's files.
	[ "$2" -ef "$source" ] || [ "$2" -ef /run ] && return
	case $1 in disks/*) [ -e "$source" ] || { mkdir -p "$source" && chmod 777 "$source"; } ;; esac
	[ -e "$source" ] || mkdir -p "$source" # as the kubelet does for a subPath
	if [ -d "$source" ]; then
		mkdir -p "$2"
	else
		[ -e "$2" ] || { mkdir -p "${2%/*}/" && true >>"$2"; }
	fi && mount -o bind "$source" "$2" && mount --make-private "$2" || fail "mounting at $2 failed"
}

# protect comes after all mounts, because attach creates paths in their parents.
protect() {
	[ "$3" = ro ] && [ "$2" -ef "$base/$1" ] || return
	mount -o remount,ro,exec,bind "$2" || fail "making the mount at $2 read-only failed"
}

mounted() { grep -q -F " $1 " /proc/mounts; }

# program starts the guest program, if the machine has its disk. It runs from memory,
# because that disk can change during a suspend. It gets a tmpfs of its own, because
# /run can be noexec. Below /dev, systemd does not try to unmount that.
program() {
	at=/dev/nomad-kubelet
	! mounted "$at" && find_disk nomad-kubelet.guest || return
	why=$({ mkdir -p "$at" && mount -t tmpfs -o mode=700 tmpfs "$at" &&
		tar -xmf "$dev" -C "$at" && "$at/nomad-kubelet-guest" start; } 2>&1) ||
		echo "nomad-kubelet: the guest program does not run: $why" >/dev/console
}

# start runs the container's command after the guest has booted. Without its
# volumes, the command fails instead.
start() {
	printf %s "$failure" >"$base/failed"
	if [ -d /run/systemd/system ]; then
		systemd-run --quiet --no-block --unit=nomad-kubelet-command --property=After=cloud-final.service \
			--property=After=network-online.target --property=IgnoreSIGPIPE=no sh "$base/run" ||
			fail 'starting the command failed'
	else
		# The second setsid forks. With "&", the command would ignore SIGINT and SIGQUIT.
		setsid setsid sh "$base/run" </dev/null >/dev/null 2>&1
	fi
}

# renew CARD makes the guest ask for its address again.
renew() {
	for pid in $(pidof udhcpc dhclient); do
		tr '\0' '\n' <"/proc/$pid/cmdline" | grep -q -x -F "$1" || continue
		cat "/proc/$pid/cmdline" >"$base/dhcp" && kill -9 "$pid" && ip -4 addr flush dev "$1"
		setsid xargs -0 env <"$base/dhcp" &
		return
	done
	networkctl reconfigure "$1" || nmcli --wait 0 device connect "$1" || dhcpcd --rebind "$1"
}

umask 022
[ -z "$now" ] || date -s "@$now" >/dev/null || fail 'setting the clock failed'
# At a boot, and after a resume. A guest with a read-only /etc still gets its volumes.
[ "$when" != boot ] && [ -z "$now" ] || [ ! -e /etc/nsswitch.conf ] || sh "$from/resolver" '' ||
	echo 'nomad-kubelet: setting up the resolver failed' >/dev/console
for card in /sys/class/net/*; do
	[ -n "$mac" ] && [ -e "$card/device" ] && [ "$(cat "$card/address")" = "$mac" ] || continue
	ip -4 addr show dev "${card##*/}" 2>/dev/null | grep -q -F "inet $kept " && continue
	renew "${card##*/}" >/dev/null 2>&1 || echo 'nomad-kubelet: renewing the address failed' >/dev/console
done
# Without ACPI's sleep states, Linux still sleeps by itself (s2idle), and qemu does
# not see it. In sysfs, the mode also binds root.
[ "$when" != boot ] || chmod a-w /sys/power/state 2>/dev/null
mkdir -p "$base/volumes" "$base/disks"
. "$from/mounts"
each attach
each protect
for name in environ env command run; do
	if [ -e "$from/$name" ]; then mv -f "$from/$name" "$base/$name"; else rm -f "$base/$name"; fi
done
rm -rf "$from"
[ "$when" != boot ] || program
[ -z "$ungrown" ] || /dev/nomad-kubelet/nomad-kubelet-guest grow $ungrown >/dev/null 2>&1
[ "$when" != boot ] || [ ! -e "$base/command" ] || start
exit $status
