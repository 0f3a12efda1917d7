#!/usr/bin/env bash
# deflake.sh COMMIT ROUNDS TARGET... repeats the end-to-end tests in the files that have changed since a commit, as far
# as the targets run them. The first round has no downloads of earlier tests. It stops at the first failure.
set -euo pipefail
since=$1 rounds=$2
shift 2
tests=':(glob)test/**/*_test.go'
files=$({ git diff --name-only --diff-filter=d "$since" -- "$tests" && git ls-files --others --exclude-standard -- "$tests"; } | xargs)
[ -n "$files" ] || { echo "No file of tests below test has changed since $since."; exit; }
rm -rf --one-file-system .dev/test-cache
for round in $(seq "$rounds"); do
	echo "Round $round of $rounds: $files"
	# No rule can find that the programs are current, so only the first round builds them.
	$MAKE --no-print-directory $([ "$round" = 1 ] || echo -o programs -o network-programs -o storage-programs) \
		TEST_FILES="$files" "$@"
done
