#!/bin/sh
# Fails if a page has a line of more than 120 characters, or if any file refers to a page or a heading that does not
# exist. links.awk, in the same directory as this script, lists the kinds of references.
set -eu
found=0
# conformance.md is generated.
for file in *.md $(find docs examples -name '*.md' ! -name conformance.md); do
	LC_ALL=C.UTF-8 awk '
		length > 120 { print FILENAME ":" FNR ": has " length " characters, the maximum is 120"; bad = 1 }
		END { exit bad }' "$file" || found=1
done

{
	git ls-files --cached --others --exclude-standard 2>/dev/null | grep . ||
		find . \( -name .dev -o -name .git -o -name bin -o -name dist \) -prune -o -type f -print | cut -c3-
} | LC_ALL=C awk -f "$(dirname "$0")/links.awk" || found=1
exit $found
