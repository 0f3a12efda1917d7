#!/bin/sh
# Copies the programs of Debian 14's package containerd into a directory. They also run on Debian 12.
set -eu
packages=$(realpath "$(dirname "$0")/../../deploy/dev/debian-packages.sh")
mkdir -p "$1"
to=$(realpath "$1")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
echo "Downloading containerd 2 from Debian"
OMIT='lib|runc' "$packages" download forky containerd
"$packages" unpack .
usr/bin/containerd --version
install -t "$to" usr/bin/ctr usr/bin/containerd-shim-runc-v2 usr/bin/containerd
