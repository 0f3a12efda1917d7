#!/usr/bin/env bash
# outside.sh runs the make targets in outside.txt, one after the other. It writes the commit into the row of each that
# passes. It leaves out those that have passed on the same code, so it continues after an interruption. With the
# argument list, it only prints the targets.
set -uo pipefail
results=tools/test/outside.txt
logs=.dev/outside-logs

# rows prints the commit and the arguments of make for each row.
rows() { grep -v '^#' $results; }

if [ "${1-}" = list ]; then
	rows | cut -d ' ' -f 2-
	exit
fi
if [ -n "$(git status --porcelain -- . ":!$results")" ]; then
	echo "A result must belong to a commit: commit or stash your changes" >&2
	exit 1
fi
head=$(git rev-parse --short=8 HEAD)
mkdir -p $logs || exit
failed=
mapfile -t all < <(rows)
for row in "${all[@]}"; do
	read -r commit target <<<"$row"
	if git diff --quiet "$commit" HEAD -- . ":!$results" 2>/dev/null; then
		echo "passed  $target, on $commit"
		continue
	fi
	log=$logs/${target// /_}.log begin=$SECONDS
	echo "start   $target: $log"
	if ${MAKE:-make} --no-print-directory $target >"$log" 2>&1; then
		sed -i "s/^$commit $target\$/$head $target/" $results
		echo "ok      $target, in $(((SECONDS - begin + 30) / 60)) minutes"
	else
		failed+=" '$target'"
		echo "FAILED  $target"
	fi
done
[ -z "$failed" ] || { echo "FAILED:$failed"; exit 1; }
