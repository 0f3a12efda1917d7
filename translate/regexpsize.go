package translate

import (
	"fmt"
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

// count counts an expression. It takes each step only if the cost of that step is within the limit. The weights aim at
// 0.2 s and 50 MB to compile the expressions of one pod.
func (s *regexpSize) count(value string) error {
	if err := s.add(parseCost(value)); err != nil {
		return err
	}
	re, err := syntax.Parse(value, syntax.Perl)
	if err != nil {
		return fmt.Errorf("%w: use the syntax of Go", err)
	}
	if err := s.add(programSize(re)); err != nil {
		return err
	}
	program, err := syntax.Compile(re.Simplify())
	if err != nil {
		return err
	}
	return s.add(onePassCost(program))
}

var (
	ignoresCase = regexp.MustCompile(`\(\?[msU]*i`)
	// wideRangeEnd matches what may be the end of a range beyond ASCII.
	wideRangeEnd = regexp.MustCompile(`-(?:\\x\{|[^[:ascii:]])`)
)

// parseCost counts what is slow in the parser. That takes quadratic time for nested groups, and for classes with which
// several alternatives begin. It copies a table for each Unicode class. If case is ignored, it visits each character of
// a range. The weight of groups also covers their memory in a match.
func parseCost(value string) int {
	count := func(s string) int { return strings.Count(value, s) }
	groups, classes := count("("), count(".")+count("[")+count("{")+count(`\`)-2*count(`\.`)
	n := groups*groups/4 + classes*classes/400 + 200*(count(`\p`)+count(`\P`))
	if _, rest, _ := strings.Cut(value, "["); ignoresCase.MatchString(value) {
		const lastCased = 0x1e943
		for _, m := range wideRangeEnd.FindAllString(rest, -1) {
			end, _ := utf8.DecodeLastRuneInString(m)
			if end == '{' {
				end = lastCased
			}
			n += int(min(end, lastCased)) / 64
		}
	}
	return n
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
	return n + 1
}

// onePassSize is above Go's limit of 1,000 instructions, because the Go of Nomad may compile to fewer.
const onePassSize = 1100

// onePassCost counts Go's attempt to optimize a small program that begins with ^. After each instruction that reads a
// character, it visits those up to the next character, and can copy all ranges at each.
func onePassCost(program *syntax.Prog) int {
	if len(program.Inst) > onePassSize || program.StartCond()&syntax.EmptyBeginText == 0 {
		return 0
	}
	visits, ranges, seen := reachable(program, uint32(program.Start), new([onePassSize]bool)), 0, map[string]bool{}
	for _, inst := range program.Inst {
		if len(inst.Rune) == 0 {
			continue
		}
		visits += reachable(program, inst.Out, new([onePassSize]bool))
		if class := string(inst.Rune); !seen[class] {
			seen[class] = true
			ranges += (len(inst.Rune) + 1) / 2
		}
	}
	return visits * ranges / 200
}

// reachable counts the instructions from pc on that need no further character.
func reachable(program *syntax.Prog, pc uint32, seen *[onePassSize]bool) int {
	if seen[pc] {
		return 0
	}
	seen[pc] = true
	switch inst := program.Inst[pc]; inst.Op {
	case syntax.InstAlt:
		return 1 + reachable(program, inst.Out, seen) + reachable(program, inst.Arg, seen)
	case syntax.InstCapture, syntax.InstEmptyWidth, syntax.InstNop:
		return 1 + reachable(program, inst.Out, seen)
	}
	return 1
}
