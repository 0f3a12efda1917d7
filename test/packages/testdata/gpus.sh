#!/bin/sh
# Gives the machine NVIDIA's runtime, two devices without a driver, and Docker's cgroup driver systemd.
#
# The first device is in the container's specification, as in the toolkit's mode cdi. It has no link in /dev/char. With
# cgroup v1, a hook adds the second one and its rule, as nvidia-container-cli does in the mode legacy.
set -eu
mkdir -p /etc/cdi /etc/nvidia-container-runtime /opt/plugins
cp /share/nvidia/nvidia-* /usr/bin
cp /share/nvidia/gpuplugin /opt/plugins/nomad-device-nvidia
printf 'plugin_dir = "/opt/plugins"\nplugin "nomad-device-nvidia" {}\n' >/etc/nomad.d/gpus.hcl
printf '[nvidia-container-runtime]\nmode = "cdi"\n' >/etc/nvidia-container-runtime/config.toml
echo '[{"Name": "NVIDIA L4", "MemoryMiB": 23034, "IDs": ["GPU-0", "GPU-1"]}]' >/etc/gpus.json
mknod -m 666 /dev/nvidia0 c 195 0
mknod -m 666 /dev/nvidia1 c 195 1

cat >/opt/plugins-hook <<'END'
#!/bin/sh -e
pid=$(sed 's/.*"pid":\([0-9]*\).*/\1/')
echo 'c 195:1 rw' >"/sys/fs/cgroup/devices$(grep :devices: "/proc/$pid/cgroup" | cut -d: -f3)/devices.allow"
END
chmod 755 /opt/plugins-hook
second='"hooks": [{"hookName": "createRuntime", "path": "/opt/plugins-hook", "env": ["PATH=/usr/bin:/bin"]}]'
[ -d /sys/fs/cgroup/devices ] || second='"deviceNodes": [{"path": "/dev/nvidia1"}]'
cat >/etc/cdi/nvidia.json <<END
{"cdiVersion": "0.5.0", "kind": "nvidia.com/gpu", "devices": [
  {"name": "GPU-0", "containerEdits": {"deviceNodes": [{"path": "/dev/nvidia0"}]}},
  {"name": "GPU-1", "containerEdits": {$second}}]}
END

sed -i s/cgroupdriver=cgroupfs/cgroupdriver=systemd/ /etc/docker/daemon.json
systemctl restart docker
