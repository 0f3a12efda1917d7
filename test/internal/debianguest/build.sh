#!/bin/sh
# Builds made/disk.tar.xz, with the network, resolver, cloud-init and sshd of Debian 13's image "generic". Debian also
# publishes its disks as the file disk.raw in a tar.xz.
set -eu
packages=systemd-sysv,dbus,udev,e2fsprogs,mount,iproute2,sudo,passwd,libpam-systemd,linux-image-cloud-amd64,zstd
packages=$packages,cloud-init,openssh-server,netplan.io,systemd-resolved,libnss-resolve,libnss-myhostname
mmdebstrap --variant=apt --include=$packages --dpkgopt=force-unsafe-io \
  --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/locale/*' trixie root
chroot root systemctl enable systemd-networkd systemd-resolved
: >root/etc/machine-id
rm -f root/etc/ssh/ssh_host_* root/etc/hostname
ln -sf ../run/systemd/resolve/stub-resolv.conf root/etc/resolv.conf
echo '/dev/vda2 / ext4 rw,x-systemd.device-timeout=0 0 0' >root/etc/fstab

# Only the local data source, and nothing that calls a server or takes long under emulation.
cat >root/etc/cloud/cloud.cfg.d/90-test.cfg <<END
datasource_list: [NoCloud, None]
locale: false
apt: {preserve_sources_list: true}
ssh_genkeytypes: [ed25519]
END
mkdir -p root/etc/systemd/resolved.conf.d
printf '[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n' >root/etc/systemd/resolved.conf.d/90-test.conf
chroot root systemctl mask apt-daily.timer apt-daily-upgrade.timer ldconfig.service systemd-journal-catalog-update.service
cat >syslinux.cfg <<END
DEFAULT debian
LABEL debian
LINUX vmlinuz
INITRD initrd
APPEND root=/dev/vda2 rw console=ttyS0 loglevel=4 no_timer_check mitigations=off cryptomgr.notests no5lvl norandmaps systemd.default_timeout_start_sec=900
END

truncate -s 96M boot.img
mkfs.fat boot.img
syslinux boot.img
mcopy -i boot.img root/boot/vmlinuz-* ::vmlinuz
mcopy -i boot.img root/boot/initrd.img-* ::initrd
mcopy -i boot.img syslinux.cfg ::
rm root/boot/vmlinuz-* root/boot/initrd.img-*
truncate -s 1297M disk.raw
printf '1M,96M,6,*\n97M,1200M,83\n' | sfdisk -q disk.raw
dd if=/usr/lib/SYSLINUX/mbr.bin of=disk.raw bs=440 count=1 conv=notrunc status=none
dd if=boot.img of=disk.raw bs=1M seek=1 conv=notrunc,sparse status=none
mkfs.ext4 -q -d root -E offset=$((97 << 20)) disk.raw 1200M
mkdir made
tar -cS disk.raw | xz -0 -T0 >made/disk.tar.xz
