#!/usr/bin/env bash
# apart.sh COMMAND... runs a command with its own, empty directories for the state that all clusters of a machine
# share. Otherwise, one cluster would replace the VM image of another one, or clean up after a unit test.
set -eu
[ "$(id -u)" = 0 ] || exec "$@"
own=$(mktemp -d)
trap 'rm -rf "$own"' EXIT
env --default-signal=INT,QUIT unshare --mount --propagation slave sh -ec '
	for dir in /run/netns /run/nomad-kubelet /run/wireguard /var/lib/nomad-kubelet /var/log/pods; do
		mkdir -p $dir "$0$dir"
		mount --bind "$0$dir" $dir
	done
	mount --make-rshared /
	exec "$@"' "$own" "$@" <&0 &
# Pass signals on, and end only after the command.
trap 'kill $! 2>/dev/null || true' TERM HUP
trap : INT
until wait $! && code=0 || code=$?; ! kill -0 $! 2>/dev/null; do :; done
exit "$code"
