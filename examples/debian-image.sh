#!/bin/sh
# Builds a container image from the packages of this machine's Debian, in the format of docker save. It needs no
# registry, and installs nothing on the machine. The packages are only unpacked: their installation scripts do not run.
set -eu
if [ $# -lt 3 ] || [ "$(id -u)" != 0 ]; then
	echo "usage, as root: $0 ARCHIVE IMAGE:TAG PACKAGE..." >&2
	exit 2
fi
archive=$(realpath "$1") image=$2
shift 2
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
chmod 755 . # apt downloads as the user _apt
mkdir -p lists/partial cache debs
chown _apt debs
: >status

# With its own state, apt takes no lock of the machine, and counts no package as installed.
apt_get() {
	LC_ALL=C apt-get -q -o Dir::State::status="$work/status" -o Dir::State::lists="$work/lists" \
		-o Dir::Cache="$work/cache" -o Dir::Cache::pkgcache=packages -o Acquire::Languages=none -o Acquire::Retries=3 "$@"
}
apt_get update
apt_get install --simulate --no-install-recommends dash coreutils libc-bin "$@" >plan
# Leave out what only installation scripts and PostgreSQL's optional compiler need. That halves the image.
packages=$(awk '$1 == "Inst" && $2 !~ /^(libllvm|libz3|(lib)?perl|locales|dpkg|debconf)/ { print $2 }' plan)
(cd debs && apt_get download $packages)

for dir in bin sbin lib lib64; do
	mkdir -p root/usr/$dir
	ln -s usr/$dir root/$dir
done
for deb in debs/*.deb; do
	dpkg-deb --fsys-tarfile "$deb" | tar -xC root --keep-directory-symlink \
		--exclude=./usr/share/doc --exclude=./usr/share/man --exclude=./usr/share/locale --exclude=bitcode
done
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
