#!/bin/sh
# Builds a container image from the packages of Debian 12, in the format of docker save. It needs apt and no registry,
# and installs nothing on the machine. The packages are only unpacked: their installation scripts do not run.
set -eu
if [ $# -lt 3 ] || [ "$(id -u)" != 0 ]; then
	echo "usage, as root: $0 ARCHIVE IMAGE:TAG PACKAGE..." >&2
	exit 2
fi
archive=$(realpath "$1") image=$2
packages=$(realpath "$(dirname "$0")/../deploy/dev/debian-packages.sh")
shift 2
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

# Leave out what only installation scripts and PostgreSQL's optional compiler need. That halves the image.
OMIT='libllvm|libz3|(lib)?perl|locales|dpkg|debconf' "$packages" download bookworm dash coreutils libc-bin "$@"
"$packages" unpack root
rm -rf root/usr/lib/postgresql/*/lib/bitcode
mkdir -p root/run root/var
ln -sfT ../run root/var/run
install -dm1777 root/tmp
printf 'root:x:0:0::/:/bin/sh\napp:x:1001:1001::/tmp:/bin/sh\n' >root/etc/passwd
printf 'root:x:0:\napp:x:1001:\n' >root/etc/group
path=$(chroot root sh -c 'for dir in /usr/lib/postgresql/*/bin; do [ ! -d "$dir" ] || printf %s: "$dir"; done')
# Otherwise, Python compiles its modules at each start.
[ ! -e root/usr/bin/python3 ] || chroot root python3 -m compileall -q /usr/lib

tar -cf layer.tar -C root .
cat >config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)",
 "config": {"User": "1001", "Env": ["PATH=$path/usr/sbin:/usr/bin"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}}
END
echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$image\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
tar -cf "$archive.$$" manifest.json config.json layer.tar
mv "$archive.$$" "$archive"
