#!/bin/sh
# Fails if a go.mod or go.sum contains a module of licences.txt.
set -eu
found=0
for file in $(find . \( -path ./.dev -o -path ./bin \) -prune -o \( -name '*.mod' -o -name '*.sum' \) -print); do
	while read -r module from reason; do
		case $module in '#'* | '') continue ;; esac
		versions=$(awk -v m="$module" '{ for (i = 1; i < NF; i++) if ($i == m) print $(i+1) }' "$file" | sed 's,/go.mod$,,')
		for version in $(echo "$versions" | grep '^v' | sort -u); do
			if [ "$(printf '%s\n' "$from" "$version" | sort -V | head -n 1)" = "$from" ]; then
				echo "$file: $module $version must not be used: $reason"
				found=1
			fi
		done
	done <"$(dirname "$0")/licences.txt"
done
exit $found
