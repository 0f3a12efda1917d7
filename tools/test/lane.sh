#!/bin/sh
# lane.sh PACKAGE LANE... prints the pattern of go test -run for the tests of some lanes.
#
# A test names its lanes in the last line of its comment, such as "//test:lane e2e-quiet". Each is a target of make.
# Without that line, the test is in the lane "default". The same line above the package clause adds a lane to all tests
# of the file.
set -eu
package=$1
shift
awk -v wanted=" $* " '
	FNR == 1 { file = ""; own = "" }
	$1 == "//test:lane" { $1 = ""; own = $0; next }
	$1 == "package" { file = own }
	/^func Test[^(]*\(t \*testing\.T\)/ {
		n = split((own == "" ? "default" : own) " " file, lanes)
		while (n > 0 && !index(wanted, " " lanes[n] " ")) n--
		if (n > 0) names = names "|" substr($2, 1, index($2, "(") - 1)
	}
	{ own = "" }
	END {
		if (names == "") { print "no test is in the lanes" wanted >"/dev/stderr"; exit 1 }
		print "^(" substr(names, 2) ")$"
	}' "$package"/*_test.go
