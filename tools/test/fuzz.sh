#!/usr/bin/env bash
# fuzz.sh PATTERN MIB GO-TEST... runs the fuzz targets whose package or name matches, one after the other. Each process
# of a target may have so many MiB. It continues after a failure.
set -uo pipefail
pattern=$1 bytes=$(($2 << 20))
shift 2
mapfile -t targets < <(grep -roE --include='*_test.go' '^func Fuzz\w+' -- */ |
	sed -E 's|/[^/]*:func | |' | grep -E -- "$pattern" | sort)
[ ${#targets[@]} != 0 ] || { echo "FUZZ=$pattern matches no fuzz target: use a package or a name" >&2; exit 1; }
failed=
for target in "${targets[@]}"; do
	echo "fuzz    $target"
	# By default, Go takes up to a minute to shrink each input that reaches new code.
	"$@" -exec "$PWD/tools/test/apart.sh prlimit --data=$bytes" -run '^$' -fuzz "^${target#* }\$" -fuzzminimizetime 20x \
		"./${target% *}" || failed+=" '$target'"
done
[ -z "$failed" ] || { echo "FAILED:$failed"; exit 1; }
