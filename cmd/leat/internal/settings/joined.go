package settings

import (
	"iter"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
)

// This file finds a setting that has become part of the previous line. That happens when a line is
// appended to a file without a final line ending, after a stray backslash, and with a wrong indentation.
// The setting would be dropped in silence, so a value or a comment that contains one is rejected.

const adviceOnePerLine = "write one setting on each line"

// Names is the set of the names that a config file can set.
type Names map[string]bool

// longestSuffix returns the longest name with which word ends, or "".
func (names Names) longestSuffix(word string) string {
	for i := max(0, len(word)-NameRunesMax); i < len(word); i++ {
		if names[word[i:]] {
			return word[i:]
		}
	}
	return ""
}

// assignments yields each known name in text that a separator follows, and the text before that name.
func (names Names) assignments(text string) iter.Seq2[string, string] {
	return func(yield func(name, before string) bool) {
		if !strings.ContainsAny(text, "=:") { // most values
			return
		}
		text := withoutInnerAssignments(text)
		for _, m := range wordAndSeparator.FindAllStringSubmatchIndex(text, -1) {
			name := names.longestSuffix(text[m[2]:m[3]])
			isAddress := text[m[4]:m[5]] == ":" && m[1] < len(text) && !strings.Contains(name, ".") // such as admin:9092
			if name != "" && !isAddress && !yield(name, text[:m[3]-len(name)]) {
				return
			}
		}
	}
}

// checkValue returns an error if raw, a value of s as the file spells it, contains another setting. The
// error does not quote the value, which may be a password.
func (names Names) checkValue(file string, s Setting, raw string) error {
	switch s.Name {
	case "topic-default", "listener":
		if s.Form != Map {
			raw = leadingName.ReplaceAllString(raw, "")
		}
	case "dir", "log.dirs", "log.dir":
		if slices.ContainsFunc(s.Values, mayExist) {
			return nil // it may hold data
		}
	}
	escape := `write \= and \: for these characters in a value`
	if s.IsYAML {
		escape = "quote the value if it is correct"
	}
	for name := range names.assignments(raw) {
		return s.Problem(file, "its value contains another property (%s); %s, or %s", name, adviceOnePerLine, escape)
	}
	return nil
}

// checkComment returns an error for a setting that follows the text of a comment without a space, as in
// "# the endssl.client.auth=required". A comment may mention a setting, or disable it, and may say "sysadmin: Ada".
func (names Names) checkComment(file string, line int, comment string) error {
	comment = commentMark.ReplaceAllString(comment, "")
	for name, text := range names.assignments(comment) {
		before := text[max(0, len(text)-NameRunesMax):]
		glued := before[strings.LastIndexAny(before, " \t")+1:]
		isFirstWord := glued == text && !strings.Contains(glued, ListenerNamePrefix)
		isLongerName := namePrefix.MatchString(glued) && (isFirstWord || strings.HasPrefix(glued, ListenerNamePrefix))
		if isLongerName || !gluedText.MatchString(glued) {
			continue
		}
		last := rune(glued[len(glued)-1])
		_, isSecurity := SecurityProperties[name]
		isSecurity = isSecurity || SecurityWords.MatchString(name) || slices.Contains(ClientProperties, name) || name == "listeners"
		// A name that is an ordinary word may also end a longer word.
		isWord := !strings.ContainsAny(name, ".-")
		if isSecurity || unicode.IsDigit(last) || unicode.IsLetter(last) && !isWord || !unicode.IsLetter(last) && (name == "admin" || name == "listener") {
			return cli.Usagef("%s:%d: the comment is joined to the setting %s; %s, or put a space before the name if it is part of the comment",
				file, line, name, adviceOnePerLine)
		}
	}
	return nil
}

// checkYAMLComments applies checkComment to a YAML file.
func (names Names) checkYAMLComments(file string, text []byte) error {
	for i, line := range splitLines(text) {
		_, comment, _ := strings.Cut(" "+line, " #")
		if err := names.checkComment(file, i+1, comment); err != nil {
			return err
		}
	}
	return nil
}

// checkYAMLValue applies checkValue to the scalars in n that are not quoted.
func (names Names) checkYAMLValue(file string, s Setting, n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode && n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) == 0 {
		return names.checkValue(file, s, n.Value)
	}
	if n.Kind == yaml.MappingNode { // also as an element of a list
		s.Form = Map
	}
	for _, child := range n.Content {
		if err := names.checkYAMLValue(file, s, child); err != nil {
			return err
		}
	}
	return nil
}

func NewNames(names []string) Names {
	set := make(Names)
	for _, name := range names {
		set[name] = true
	}
	return set
}

var (
	// wordAndSeparator matches a word, and what separates a name from its value in either format.
	wordAndSeparator = regexp.MustCompile(`([\w.-]+)[ \t]*(=|:\s|:$|:)`)
	// innerAssignment matches a placeholder, a user of a JAAS config, an option of the JVM, and the value
	// of --topic-default or --listener.
	innerAssignment = regexp.MustCompile(`\$\{[^}]*\}|\suser_[^\s=]*|\B-D[\w.-]+|((?:topic-default|listener)\s*[=:])\s*[\w.-]+`)
	// jaasValue matches the quoted value of an option in a JAAS config, and the name of a user before it.
	jaasValue    = regexp.MustCompile(`(\buser_[^\s=]*)?=\s*("(\\.|[^"\\])*"|'(\\.|[^'\\])*')`)
	urlParameter = regexp.MustCompile(`[?&][\w.-]+=`)
)

// withoutInnerAssignments removes the parts of text that contain name=value by design.
func withoutInnerAssignments(text string) string {
	before, url, isURL := strings.Cut(text, "://")
	if isURL {
		text = before + "://" + urlParameter.ReplaceAllString(url, " ")
	}
	return innerAssignment.ReplaceAllString(jaasValue.ReplaceAllString(text, "=0"), "$1 ")
}

// leadingName matches the name in the name=value of --topic-default and --listener.
var leadingName = regexp.MustCompile(`^[\w.-]+\s*[=:]`)

var (
	// namePrefix matches what precedes a known name in a longer one, as in metadata.log.dir.
	namePrefix = regexp.MustCompile(`^[a-z][\w.-]*[._-]$`)
	// gluedText matches text that has not merely quoted a name, or commented it out.
	gluedText = regexp.MustCompile(`[\pL\pN]|##|---|===`)
	// commentMark matches the start of a comment, but not a whole banner.
	commentMark = regexp.MustCompile(`^\s*[#!]{0,2}\s*(-\s+)?`)
)

var variableAssignment = regexp.MustCompile(`(` + EnvPrefix + `[A-Z0-9_]+)=`)

// CheckEnvironment returns an error if a variable has swallowed one of leat's from the next line of an environment file.
func CheckEnvironment(environ []string) error {
	for _, entry := range environ {
		variable, value, _ := strings.Cut(entry, "=")
		m := variableAssignment.FindStringSubmatch(value)
		if m == nil || variable == EnvName("dir") && mayExist(value) { // the directory may hold data
			continue
		}
		// Another program's variable may hold a command line, as SUDO_COMMAND does.
		isSet := slices.ContainsFunc(environ, func(entry string) bool { return strings.HasPrefix(entry, m[0]) })
		if strings.HasPrefix(variable, EnvPrefix) || !isSet && !strings.ContainsFunc(value, unicode.IsSpace) {
			return cli.Usagef("%s: its value contains another variable (%s); %s of the environment file", variable, m[1], adviceOnePerLine)
		}
	}
	return nil
}
