#!/bin/sh
# api.sh COMMIT fails if a program that compiles with the exported Go API of COMMIT might not compile any more.
set -eu
: "${GO:=go}"
if ! git cat-file -e "$1^{commit}" 2>/dev/null; then
	echo "commit $1 is missing, and make lint compares the Go API with it: run git fetch --unshallow" >&2
	exit 1
fi
source=$PWD/.dev/api/$1
if [ ! -d "$source" ]; then
	mkdir -p "$source.new"
	git archive "$1" | tar -xC "$source.new" --exclude=tools
	mv "$source.new" "$source"
fi
report=$($GO -C tools/lint run ./api "$source" "$PWD")
if [ -n "$report" ]; then
	echo "$report"
	echo "These changes break the Go API of commit $1: keep the old names (docs/compatibility.md)" >&2
	exit 1
fi
