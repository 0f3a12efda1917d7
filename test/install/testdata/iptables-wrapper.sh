#!/bin/sh
# Like the iptables of kube-proxy's image, this replaces itself at its first call, and so needs a writable root.
ln -sf iptables-nft "$0" && exec "$0" "$@"
