#!/bin/sh
# Copies the programs of Debian 14's package containerd into a directory. They also run on Debian 12. apt gets its own
# state, so the machine's packages and package lists do not change.
set -eu
keys=/usr/share/keyrings/debian-archive-keyring.gpg
if [ ! -e $keys ]; then
	echo "$keys is missing: install the package debian-archive-keyring, or put containerd 2 and ctr into $1" >&2
	exit 1
fi
mirror=${DEBIAN_MIRROR:-$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)}
if [ -z "$mirror" ]; then
	echo "apt knows no mirror of Debian: run apt-get update, or set DEBIAN_MIRROR to the URL of one" >&2
	exit 1
fi
mkdir -p "$1"
to=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
chmod 755 .
mkdir -p lists/partial package
[ "$(id -u)" != 0 ] || chown _apt package # apt downloads as this user
echo "deb [signed-by=$keys target=Packages] $mirror forky main" >sources.list
private_apt() {
	apt-get -qq -o Dir::Etc::SourceList="$work/sources.list" -o Dir::Etc::SourceParts=- \
		-o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" "$@"
}
echo "Downloading containerd 2 from Debian"
private_apt update
(cd package && private_apt download containerd/forky)
dpkg-deb --extract package/*.deb .
usr/bin/containerd --version
install -t "$to" usr/bin/ctr usr/bin/containerd-shim-runc-v2 usr/bin/containerd
