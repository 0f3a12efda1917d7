#!/bin/sh
# api.sh COMMIT fails if a program that compiles with the exported Go API of COMMIT might not compile any more.
set -eu
: "${GO:=go}"
module=$($GO list -m)
if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
	echo "commit $1 is missing, and make lint compares the Go API with it: run git fetch --unshallow" >&2
	exit 1
fi
apidiff=$($GO tool -n -modfile=tools/lint/go.mod apidiff)
api=$PWD/.dev/api/$1-$($GO env GOVERSION)
if [ ! -f "$api" ]; then
	source=$(mktemp -d)
	trap 'rm -rf "$source"' EXIT
	mkdir -p .dev/api
	git archive "$1" | tar -xC "$source" --exclude=tools
	(cd "$source" && "$apidiff" -m -w "$api.new" "$module")
	mv "$api.new" "$api"
fi
# apidiff names each internal package on standard error, and succeeds even if it finds changes.
report=$("$apidiff" -m -incompatible "$api" "$module" 2>&1) || { echo "$report" >&2; exit 1; }
if echo "$report" | grep -v -e '^Ignoring internal package' -e '^$'; then
	echo "These changes break the Go API of commit $1: keep the old names (docs/compatibility.md)" >&2
	exit 1
fi
