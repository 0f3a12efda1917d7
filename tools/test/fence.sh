#!/usr/bin/env bash
# fence.sh COMMAND... runs a command, and keeps the packets for the addresses of tests on the machine.
#
# A cluster does that itself while it runs. This fence is for what comes before and after, such as the last packets of
# a closed socket. A counter behind it sees what really leaves, and the command fails unless that is nothing.
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
[ "$(id -u)" = 0 ] && [ -z "${FENCED:-}" ] || exec "$@"
export FENCED=1
type nft ip >/dev/null 2>&1 || { apt-get update -qq && apt-get install -qqy nftables iproute2; } >&2

table="ip nktest$$"
ranges='10.77.0.0/16, 10.78.0.0/20, 10.96.0.0/16, 10.244.0.0/16, 169.254.20.53, 172.27.0.0/16, 172.28.0.0/14'
# rules ACTION prints the rules for the devices that the machine has now, except those of clusters. Their own subnets
# stay reachable.
rules() {
	for device in $(ip -br link | grep -oP '^(?!lo |nk|nb)[^@ ]+'); do
		for subnet in $(ip -4 route show dev "$device" proto kernel 2>/dev/null | cut -d ' ' -f 1); do
			echo "oifname \"$device\" ip daddr $subnet accept"
		done
		echo "oifname \"$device\" ip daddr { $ranges } $1"
	done
}
nft -f - <<END
table $table {
	counter stopped {}
	counter left {}
	chain fence {
		type filter hook postrouting priority -390
		$(rules 'counter name stopped drop')
	}
	chain behind {
		type filter hook postrouting priority 2147483646
		$(rules 'counter name left')
	}
}
END
trap 'nft delete table $table' EXIT

# In the background, so that a signal reaches the command at once, and the fence stays until the command has ended.
env --default-signal=INT,QUIT "$@" <&0 &
trap 'kill $! 2>/dev/null || true' TERM HUP
trap : INT
until wait $! && code=0 || code=$?; ! kill -0 $! 2>/dev/null; do :; done

packets() { nft list counter $table "$1" | grep -oP 'packets \K\d+'; }
left=$(packets left) stopped=$(packets stopped)
echo "$left packets for the addresses of tests have left the machine. The fence has stopped $stopped."
[ "$left" = 0 ] || exit 1
exit "$code"
