package eventloop

import (
	"fmt"
	"regexp"
	"regexp/syntax"
)

const (
	// patternBytesMax limits the length of a regular expression.
	patternBytesMax = 1024
	// patternStepsMax limits its compiled size, since a short expression such as a{1000} can
	// compile to a large program.
	patternStepsMax = 10_000
)

// CompilePattern compiles a client's regular expression so that it matches whole names only. The
// syntax is RE2, as in Kafka.
func CompilePattern(text string) (*regexp.Regexp, error) {
	if len(text) > patternBytesMax {
		return nil, fmt.Errorf("expression has %d bytes, limit is %d", len(text), patternBytesMax)
	}
	parsed, err := syntax.Parse(text, syntax.Perl) // parse before adding the anchors, which could balance its parentheses
	if err != nil {
		return nil, err
	}
	if n := patternSteps(parsed); n > patternStepsMax {
		return nil, fmt.Errorf("expression compiles to %d instructions, limit is %d", n, patternStepsMax)
	}
	return regexp.Compile(`\A(?:` + text + `)\z`)
}

// patternSteps estimates the number of instructions that re compiles to. Compiling it to count them
// could allocate 100 MiB for a 1 KiB expression.
func patternSteps(re *syntax.Regexp) int {
	if re.Op == syntax.OpLiteral {
		return len(re.Rune)
	}
	n := 1
	for _, sub := range re.Sub {
		n += patternSteps(sub)
	}
	if re.Op == syntax.OpRepeat { // the parser limits repeats, including nested ones, to 1,000
		n *= max(re.Min, re.Max, 1)
	}
	return n
}
