#!/usr/bin/env bash
# lane.sh PACKAGE "LANE..." COMMAND... runs a command, in which {} becomes the pattern of go test -run for the tests of
# some lanes. $AREA leaves only those of an area, and $TEST_FILES those in some files. If none is left, the command does
# not run.
#
# A test names its lanes in the last line of its comment, such as "//test:lane e2e-quiet". Each is a target of make.
# Without that line, the test is in the lane "default". The same line above the package clause adds a lane to all tests
# of the file.
set -euo pipefail
names=$(awk -v wanted=" $2 " -v only="${TEST_FILES-}" '
	FNR == 1 { file = ""; own = "" }
	$1 == "//test:lane" { $1 = ""; own = $0; next }
	$1 == "package" { file = own }
	/^func Test[^(]*\(t \*testing\.T\)/ {
		n = split((own == "" ? "default" : own) " " file, lanes)
		while (n > 0 && !index(wanted, " " lanes[n] " ")) n--
		if (n > 0) found = 1
		if (n > 0 && (only == "" || index(" " only " ", " " FILENAME " "))) print FILENAME, substr($2, 1, index($2, "(") - 1)
	}
	{ own = "" }
	END {
		if (!found) { print "no test is in the lanes" wanted >"/dev/stderr"; exit 1 }
	}' "$1"/*_test.go | "${0%/*}/area.sh" | cut -d ' ' -f 2 | paste -sd '|' -)
shift 2
[ -z "$names" ] || exec "${@/#'{}'/^($names)\$}"
