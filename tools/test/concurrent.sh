#!/bin/sh
# concurrent.sh prints the packages of the product that start goroutines, in their code or in their tests.
set -eu
find cmd deploy internal netbridge nomadprovider translate -name '*.go' ! -path 'internal/testing/*' \
	-exec grep -lE '(^[[:space:]]*|[{;] )go (func|[[:alnum:]_.]+)[([]|\.Go\(|AfterFunc\(' {} + |
	sed 's|^|./|; s|/[^/]*$||' | sort -u
