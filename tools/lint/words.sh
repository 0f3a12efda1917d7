#!/bin/sh
# Fails if documentation, comments or messages use a word of words.txt, which is in the same directory as this script.
set -eu
found=0
while IFS='	' read -r word instead; do
	case $word in '#'*) continue ;; esac
	if grep -rnwE --include='*.go' --include='*.md' --include='*.yaml' --include='*.hcl' --include='*.sh' \
		--exclude-dir=.dev --exclude-dir=bin --exclude-dir=results --exclude=conformance.md "$word" .; then
		echo "  write instead of \"$word\": $instead"
		found=1
	fi
done <"$(dirname "$0")/words.txt"
exit $found
