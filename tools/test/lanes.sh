#!/usr/bin/env bash
# lanes.sh BACKGROUND STAGE... runs make targets for `make test`, and reports their times and failures.
#
# The stages run one after the other. A stage is a list of lanes. A lane is a list of targets with commas between them,
# which run in order. LANES lanes run side by side, and the next starts when one ends. BACKGROUND is a lane that gets
# only the CPU time that is left.
set -uo pipefail
logs=$PWD/.dev/test-logs
rm -rf "$logs" && mkdir -p "$logs" || exit

clock() { printf '%2d:%02d' $(($1 / 60)) $(($1 % 60)); }

# part NICENESS TARGET runs a target in its own session. Linux divides the CPU among sessions and cgroups first
# (sched(7), "The autogroup feature"), so nice alone would not make a compiler yield to a pod. Each server of
# a cluster also has a session. So a test needs a higher weight, or its commands would wait for all of them.
part() {
	local begin=$SECONDS result=ok
	echo "$(clock $begin) start  $2"
	# bash makes its background jobs ignore two signals, and the clusters would inherit that.
	env --default-signal=INT,QUIT GOTESTSUM_JSONFILE="$logs/$2.json" setsid --wait sh -c '
		echo $$ >"$0"
		[ ! -w /proc/self/autogroup ] || echo "$1" >/proc/self/autogroup
		exec nice -n "$(($1 > 0 ? $1 : 0))" $PART_MAKE "$2"' "$logs/$2.pid" "$@" >"$logs/$2.log" 2>&1 && touch "$logs/$2.ok" || result=FAILED
	rm -f "$logs/$2.pid"
	printf '%s %-6s %-24s took %s\n' "$(clock $SECONDS)" $result "$2" "$(clock $((SECONDS - begin)))" |
		tee -a "$logs/times"
}

lane() { for target in ${2//,/ }; do [ -e "$logs/interrupted" ] || part "$1" "$target"; done; }

# Ctrl-C does not reach other sessions.
interrupt() {
	touch "$logs/interrupted"
	kill $(sed 's/^/-/' "$logs"/*.pid) 2>/dev/null
	exit 130
}
trap interrupt INT TERM HUP

echo "The output of each part is in .dev/test-logs."
lane 19 "$1" &
for stage in "${@:2}"; do
	(
		started=0
		for targets in $stage; do
			((++started <= LANES)) || wait -n
			lane -5 "$targets" &
		done
		wait
	) &
	wait $!
done
wait

printf '\nThe slowest tests:\n'
cat "$logs"/*.json | bin/built/gotestsum tool slowest |
	awk '$2 !~ "/" && ++n <= 25 { sub(".*nomad-kubelet/", ""); print }'
printf '\nThe skipped tests:\n'
grep -h '^=== SKIP' "$logs"/*.log
printf '\nThe parts:\n'
cat "$logs/times"
failed=
for target in ${*//,/ }; do
	[ ! -e "$logs/$target.ok" ] || continue
	failed+=" $target"
	printf '\n======== make %s has failed. The end of .dev/test-logs/%s.log:\n' "$target" "$target"
	tail -n 300 "$logs/$target.log"
done
if [ -n "$failed" ]; then
	# The end of a log can be a long description of the cluster. So repeat the first words and the timeouts of each test.
	for target in $failed; do
		awk '/^=== FAIL/ { seen = left = 20 } seen && / within / { left = 30 } left-- > 0 { print substr($0, 1, 300) }' \
			"$logs/$target.log" | head -n 80
	done
	printf '\nFAILED:%s\n' "$failed"
	grep -h '^=== FAIL' "$logs"/*.log
	exit 1
fi
