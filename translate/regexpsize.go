package translate

import (
	"regexp"
	"regexp/syntax"
	"strings"
	"unicode/utf8"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/limits"
)

// regexpSize counts the regular expressions of one pod for [limits.RegexpSize].
type regexpSize int

func (s *regexpSize) add(n int) error {
	*s += regexpSize(min(n, limits.RegexpSize.Most+1))
	return limits.RegexpSize.Check(int(*s))
}

// perUnit is how many bounds of a class, folded characters, or bytes of a fixed text count as one.
const perUnit = 64

var (
	ignoresCase = regexp.MustCompile(`\(\?[msU]*i`)
	// wideRangeEnd matches what may be the end of a range beyond ASCII.
	wideRangeEnd = regexp.MustCompile(`-(?:\\x\{|[^[:ascii:]])`)
)

// parseCost counts what is slow in the parser, so it cannot use the parser. That copies a table for each Unicode class.
// If case is ignored, it also visits each character of a range.
func parseCost(value string) int {
	const unicodeClass, lastCased = 200, 0x1e943
	n := unicodeClass * (strings.Count(value, `\p`) + strings.Count(value, `\P`))
	if ignoresCase.MatchString(value) {
		for _, m := range wideRangeEnd.FindAllString(value, -1) {
			end, _ := utf8.DecodeLastRuneInString(m)
			if end == '{' {
				end = lastCased
			}
			n += int(min(end, lastCased)) / perUnit
		}
	}
	return n
}

// matchCost counts the work for one client. Nomad takes an attribute without ${ as the text to match, and that can be
// much longer than any value of a client.
func matchCost(re *syntax.Regexp, attribute string) int {
	if strings.HasPrefix(attribute, "${") {
		return programSize(re)
	}
	return programSize(re) * (1 + len(attribute)/perUnit)
}

// programSize estimates the size of the compiled expression, in which repetitions are written out.
func programSize(re *syntax.Regexp) (n int) {
	for _, sub := range re.Sub {
		n += programSize(sub)
	}
	switch re.Op {
	case syntax.OpLiteral:
		return len(re.Rune)
	case syntax.OpConcat:
		return n
	case syntax.OpAlternate:
		return n + len(re.Sub) - 1
	case syntax.OpCapture:
		return n + 2
	case syntax.OpRepeat:
		return n*max(re.Min, re.Max, 1) + max(re.Max-re.Min, 1)
	}
	return n + 1 + len(re.Rune)/perUnit
}
