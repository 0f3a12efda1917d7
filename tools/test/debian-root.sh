#!/usr/bin/env bash
# debian-root.sh DIRECTORY COMMAND... runs a command, such as "make test", in a clone of HEAD on a fresh Debian 13.
#
# That Debian has only what the README lists: Go, git, make, micromamba and a C compiler. COMPILER= leaves out the last.
# It shares the machine's kernel, network, mirrors, CAs, and Go's caches, so run no other cluster meanwhile. All its
# processes end with the command. It stays in DIRECTORY/root for the next call, with the clone in /src.
#
# This script deletes nothing. Its mounts exist only in its own namespace, so rm -r DIRECTORY cannot pass through them.
set -euo pipefail
if [ $# -lt 2 ] || [ "$(id -u)" != 0 ]; then
	echo "usage, as root: $0 DIRECTORY COMMAND..." >&2
	exit 2
fi
for program in debootstrap go git micromamba; do
	command -v $program >/dev/null || { echo "$program is missing: install it" >&2; exit 1; }
done
dir=$(realpath -m "$1") repository=$(realpath "$(dirname "$0")/../..")
root=$dir/root
if [ $$ != 1 ]; then
	mkdir -p "$dir"
	exec flock "$dir" unshare --mount --propagation private --pid --mount-proc --kill-child "$0" "$@"
fi
shift
umask 022

if [ ! -e "$dir/complete" ]; then
	[ ! -e "$root" ] || { echo "$root is no complete result of this script: choose another directory" >&2; exit 1; }
	echo "Installing Debian 13 into $root (log: $dir/debootstrap.log)"
	unshare --mount debootstrap --variant=minbase --keyring=/usr/share/keyrings/debian-archive-keyring.gpg \
		--include=ca-certificates,git,make trixie "$root" "$("$repository/deploy/dev/debian-packages.sh" mirror)" \
		>"$dir/debootstrap.log"
	touch "$dir/complete"
fi

# There is no service manager, so packages must start nothing.
install <(printf '#!/bin/sh\nexit 101\n') "$root/usr/sbin/policy-rc.d"
echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/fast"
apt-config dump | grep -E '^Acquire::(Check-|https?::Proxy)' >"$root/etc/apt/apt.conf.d/99machine" || true
cp --remove-destination /etc/hosts /etc/resolv.conf "$root/etc"
cp "${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}" "$root/etc/ssl/certs/ca-certificates.crt"
[ ! -e "${CONDARC:-$HOME/.condarc}" ] || cp "${CONDARC:-$HOME/.condarc}" "$root/root/.condarc"
install "$(command -v micromamba)" "$root/usr/local/bin"
[ -e "$root/src" ] || git clone --quiet --no-local "$repository" "$root/src"
git -C "$root/src" fetch --quiet "$repository" HEAD
git -C "$root/src" checkout --quiet --detach FETCH_HEAD

environment=(HOME=/root PATH=/usr/local/go/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin)
for name in GOPROXY GOSUMDB GONOSUMDB GOTOOLCHAIN; do environment+=("$name=$(go env $name)"); done
for name in DEBIAN_MIRROR {http,https,no}_proxy {HTTP,HTTPS,NO}_PROXY; do
	[ -z "${!name:-}" ] || environment+=("$name=${!name}")
done

# share SOURCE PLACE [OPTION...]
share() { mkdir -p "$1" "$root$2" && mount --rbind "${@:3}" "$1" "$root$2"; }
share "$root" /
share /dev /dev
share /sys /sys
share "$(go env GOROOT)" /usr/local/go --read-only
share "$(go env GOCACHE)" /root/.cache/go-build
share "$(go env GOMODCACHE)" /root/go/pkg/mod
[ ! -d /lib/modules ] || share /lib/modules /usr/lib/modules --read-only
mount -t proc proc "$root/proc"
mount -t tmpfs -o mode=755 run "$root/run"
mkdir -m 1777 "$root/run/lock"

# Docker does not work in a chroot. The shell stays as process 1, and reaps orphans.
cd "$root"
pivot_root . mnt
exec /usr/bin/env -i "${environment[@]}" bash -ec '
	umount --lazy /mnt
	mount --make-rshared /
	if [ -n "$0" ] && ! dpkg --status $0 &>/dev/null; then
		apt-get -qq update
		DEBIAN_FRONTEND=noninteractive apt-get -qq install --no-install-recommends $0 >/dev/null
	fi
	cd /src
	"$@" || exit' "${COMPILER-gcc libc6-dev}" "$@"
