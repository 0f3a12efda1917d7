#!/usr/bin/env bash
# lanes.sh BACKGROUND STAGE... runs make targets for `make test`, and reports their times and failures.
#
# The stages run one after the other. A stage is a list of lanes. A lane is a list of targets with commas between them,
# which run in order. LANES lanes run side by side, and the next starts when one ends. BACKGROUND is a lane that gets
# only the CPU time that is left. The directory LOGS gets the output. The report ends with the text in LEFT_OUT.
set -uo pipefail
logs=$PWD/${LOGS:?}
rm -rf "$logs" && mkdir -p "$logs" && touch "$logs/times" || exit

clock() { printf '%2d:%02d' $(($1 / 60)) $(($1 % 60)); }

# machine LINE says how the whole machine has spent its time since that first line of /proc/stat. A part that is slow
# while the CPU is not busy waits for something.
machine() {
	head -n 1 /proc/stat | awk -v before="$*" '{
		split(before, b)
		for (i = 2; i <= 9; i++) all += $i -= b[i]
		all = all ? all / 100 : 1
		printf "%d%% idle, %d%% waiting for disks, %d%% stolen by the host", $5 / all, $6 / all, $9 / all
	}'
}

# part NICENESS TARGET runs a target in its own session. Linux divides the CPU among sessions and cgroups first
# (sched(7), "The autogroup feature"), so nice alone would not make a compiler yield to a pod. Each server of
# a cluster also has a session. So a test needs a higher weight, or its commands would wait for all of them.
part() {
	local begin=$SECONDS result=ok ticks=$(head -n 1 /proc/stat)
	echo "$(clock $begin) start  $2"
	# bash makes its background jobs ignore two signals, and the clusters would inherit that.
	env --default-signal=INT,QUIT GOTESTSUM_JSONFILE="$logs/$2.json" setsid --wait sh -c '
		echo $$ >"$0"
		[ ! -w /proc/self/autogroup ] || echo "$1" >/proc/self/autogroup
		exec nice -n "$(($1 > 0 ? $1 : 0))" $PART_MAKE "$2"' "$logs/$2.pid" "$@" >"$logs/$2.log" 2>&1 && touch "$logs/$2.ok" || result=FAILED
	rm -f "$logs/$2.pid"
	printf '%s %-6s %-24s took %s, with %s\n' "$(clock $SECONDS)" $result "$2" "$(clock $((SECONDS - begin)))" \
		"$(machine $ticks)" |
		tee -a "$logs/times"
}

lane() { for target in ${2//,/ }; do [ -e "$logs/interrupted" ] || part "$1" "$target"; done; }

# count ACTION prints how many tests and subtests have ended in that way.
count() { cat "$logs"/*.json | grep -c "\"Action\":\"$1\".*\"Test\":"; }

report() {
	printf '\nThe slowest tests:\n'
	cat "$logs"/*.json | bin/built/gotestsum tool slowest |
		awk '$2 !~ "/" && ++n <= 25 { sub(".*nomad-kubelet/", ""); print }'
	printf '\nThe skipped tests:\n'
	grep -h '^=== SKIP' "$logs"/*.log
	local failed=$(awk '$2 == "FAILED" { printf " %s", $3 }' "$logs/times")
	for target in $failed; do
		printf '\n======== make %s has failed. The end of %s.log:\n' "$target" "$LOGS/$target"
		tail -n 300 "$logs/$target.log"
	done
	# The end of a log can be a long description of the cluster. So repeat the first words and the timeouts of each test.
	for target in $failed; do
		awk '/^=== FAIL/ { seen = left = 20 } seen && / within / { left = 30 } left-- > 0 { print substr($0, 1, 300) }' \
			"$logs/$target.log" | head -n 80
	done
	printf '\nThe parts:\n'
	cat "$logs/times"
	"${0%/*}/budget.sh" "$logs/times"
	printf '\n%d passed, %d failed, %d skipped\n' "$(count pass)" "$(count fail)" "$(count skip)"
	printf '\n%s\n' "$LEFT_OUT"
	[ -n "$failed" ] || return 0
	printf '\nFAILED:%s\n' "$failed"
	# Some CI systems keep only the last lines.
	grep -h -A 2 --no-group-separator '^=== FAIL' "$logs"/*.log | cut -c 1-300
	return 1
}

# Ctrl-C does not reach other sessions. The report is for a CI system that ends a slow run, and keeps only its output.
interrupt() {
	touch "$logs/interrupted"
	local running=$(sed 's/^/-/' "$logs"/*.pid)
	report
	kill -- $running 2>/dev/null
	exit 130
}
trap interrupt INT TERM HUP

echo "The output of each part is in $LOGS."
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
report || exit
for target in ${*//,/ }; do
	[ -e "$logs/$target.ok" ] || { echo "make $target has not ended"; exit 1; }
done
