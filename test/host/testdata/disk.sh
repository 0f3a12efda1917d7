#!/bin/sh
# Usage: disk.sh ROOT.TAR BIN BUSYBOX RPC-PORT
#
# Adds Nomad and a release from the directory BIN to the result of debian.sh. It writes disk.img, vmlinuz, initrd.img,
# root's SSH key and the program qemu into the current directory. The release also gets the files of its directory extra.
set -eu

mkdir root
tar -xf "$1" -C root
ssh-keygen -q -t ed25519 -N '' -f key
install -D key.pub root/root/.ssh/authorized_keys
install "$2/nomad" root/usr/bin
install -D -t root/root/release "$2"/nomad-kubelet* "$2"/netbridge* "$2/docker-29/runc"
[ ! -d extra ] || cp -RL extra/. root/root/release

# The files of all container images. The machine cannot reach a registry.
install -D "$3" image/bin/busybox
chroot image /bin/busybox --install -s /bin
tar -cf root/root/image.tar -C image .

mkdir root/etc/nomad.d root/var/diary root/etc/systemd/system.conf.d
echo debian >root/etc/hostname
echo '127.0.0.1 localhost debian' >root/etc/hosts
echo '/dev/vda / ext4 defaults 0 0' >root/etc/fstab
printf '[Manager]\nDefaultTimeoutStartSec=600\n' >root/etc/systemd/system.conf.d/slow.conf

cat >root/etc/systemd/network/lan.network <<END
[Match]
Driver=virtio_net

[Network]
Address=10.77.0.2/24
Gateway=10.77.0.1
DNS=10.77.0.1
LinkLocalAddressing=no
END

# After a reboot, Nomad 1.6.3 kills the process IDs of its former plugins. One of them can now be its own.
cat >root/etc/systemd/system/nomad.service <<END
[Unit]
Wants=network-online.target
After=network-online.target docker.service

[Service]
ExecStart=/usr/bin/nomad agent -config /etc/nomad.d
KillMode=process
Restart=on-failure

[Install]
WantedBy=multi-user.target
END

cat >root/etc/nomad.d/nomad.hcl <<END
data_dir             = "/var/lib/nomad"
disable_update_check = true

client {
  enabled           = true
  servers           = ["10.77.0.1:$4"]
  cpu_total_compute = 2000
  cni_path          = "/usr/lib/cni"

  options {
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
  }
}

consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}

acl {
  enabled = true
}
END

chroot root systemctl --quiet enable systemd-networkd nomad ssh
chroot root systemctl --quiet disable nfs-server # its test starts it
# These units only slow down the emulated machine. Docker loads its AppArmor profile itself.
chroot root systemctl --quiet mask apparmor.service e2scrub_reap.service getty.target timers.target ldconfig.service

cp root/boot/vmlinuz-* vmlinuz
cp root/boot/initrd.img-* initrd.img
mke2fs -q -t ext4 -d root disk.img 8G

# Debian's own qemu emulates the machine. Before 8.1, one CPU can keep running code that another has patched, and Linux
# then crashes with "Oops: int3" (https://bugs.launchpad.net/bugs/2051965).
mv root/usr usr
cat >qemu <<'END'
#!/bin/sh
lib=$PWD/usr/lib/x86_64-linux-gnu
QEMU_MODULE_DIR=$lib/qemu exec "$lib/ld-linux-x86-64.so.2" --library-path "$lib" usr/bin/qemu-system-x86_64 \
	-L usr/share/qemu -L usr/share/seabios "$@"
END
chmod +x qemu
rm -r root image
