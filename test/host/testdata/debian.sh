#!/bin/sh
# Installs Debian 13 with systemd, Docker and qemu into the directory root, and packs it as root.tar.
set -eu

debootstrap --variant=minbase trixie root
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d # start no services
chmod +x root/usr/sbin/policy-rc.d
DEBIAN_FRONTEND=noninteractive unshare --mount --pid --fork --mount-proc="$PWD/root/proc" \
	chroot root apt-get install -y --no-install-recommends \
	systemd-sysv udev dbus kmod docker.io docker-cli apparmor containernetworking-plugins iptables iproute2 procps \
	openssh-server linux-image-amd64 zstd ca-certificates systemd-resolved nfs-kernel-server \
	qemu-system-x86 qemu-utils swtpm virtiofsd wireguard-tools
rm root/usr/sbin/policy-rc.d root/var/cache/apt/archives/*.deb
tar -cf root.tar -C root .
