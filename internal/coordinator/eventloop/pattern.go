package eventloop

import (
	"fmt"
	"regexp"
	"regexp/syntax"
)

const (
	// patternBytesMax bounds the text of a regular expression.
	patternBytesMax = 1024
	// patternStepsMax bounds what it is compiled to: a{1000} is short as a text.
	patternStepsMax = 10_000
)

// CompilePattern compiles a regular expression that a client sent and that has to match the whole of
// a name. The language is RE2's, as with Kafka.
func CompilePattern(text string) (*regexp.Regexp, error) {
	if len(text) > patternBytesMax {
		return nil, fmt.Errorf("it has %d bytes, %d are allowed", len(text), patternBytesMax)
	}
	parsed, err := syntax.Parse(text, syntax.Perl) // before the anchors, which could balance its parentheses
	if err != nil {
		return nil, err
	}
	if n := patternSteps(parsed); n > patternStepsMax {
		return nil, fmt.Errorf("it takes %d steps, %d are allowed", n, patternStepsMax)
	}
	return regexp.Compile(`\A(?:` + text + `)\z`)
}

// patternSteps returns about how many steps an expression is compiled to. Compiling it to
// count them could take 100 MiB for a text of 1 KiB.
func patternSteps(re *syntax.Regexp) int {
	if re.Op == syntax.OpLiteral {
		return len(re.Rune)
	}
	n := 1
	for _, sub := range re.Sub {
		n += patternSteps(sub)
	}
	if re.Op == syntax.OpRepeat { // 1,000 times at most, also of one in another: the parser sees to it
		n *= max(re.Min, re.Max, 1)
	}
	return n
}
