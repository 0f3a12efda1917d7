#!/bin/sh
# budget.sh TIMES names the parts that took well over their minutes in budget.txt. TIMES is the file of lanes.sh.
# It never fails for that, because the machine can be slow.
awk 'NR == FNR { budget[$1] = $2; next }
	$3 in budget {
		split($5, took, ":")
		if (took[1] + took[2] / 60 > 1.5 * budget[$3] + 1) {
			printf "SLOW: %s took %d minutes, and has %d in tools/test/budget.txt\n", $3, took[1], budget[$3]
		}
	}' "${0%/*}/budget.txt" "$1"
