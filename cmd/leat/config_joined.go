package main

import (
	"fmt"
	"iter"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

// This file finds a setting that has become part of the previous line. That happens when a line is
// appended to a file without a final line ending, after a stray backslash, and with a wrong indentation.
// The setting would be dropped in silence, so a value or a comment that contains one is rejected.

const (
	adviceOnePerLine = "write one setting on each line"
	// doubtsMax bounds the warnings about the comments of one file.
	doubtsMax = 100
)

// settingNames is the set of the names that a config file can set.
type settingNames map[string]bool

func newSettingNames(names []string) settingNames {
	set := make(settingNames)
	for _, name := range names {
		set[name] = true
	}
	return set
}

// serverSettingNames returns the names in the config file of serve.
func serverSettingNames(flags *pflag.FlagSet) settingNames {
	names := newSettingNames(newNearNames(flags))
	for _, flag := range []string{"config", "check", "help"} { // a file cannot set them
		delete(names, flag)
	}
	return names
}

// longestSuffix returns the longest name with which word ends, or "".
func (names settingNames) longestSuffix(word string) string {
	for i := max(0, len(word)-nameRunesMax); i < len(word); i++ {
		if names[word[i:]] {
			return word[i:]
		}
	}
	return ""
}

// assignment is a place in a text that looks like the start of a setting.
type assignment struct {
	name   string // "" for a property that leat does not know
	before string // the text before the name
}

var (
	// wordAndSeparator matches a word, and what separates a name from its value in either format.
	wordAndSeparator = regexp.MustCompile(`([\w.-]+)("?[ \t]*(?:=|:\s|:$|:)|[ \t])`)
	// dottedName matches the end of any Kafka property's name.
	dottedName = regexp.MustCompile(`[a-z]{2}\.[a-z]{2,}$`)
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

// assignments yields the places in text that look like the start of a setting.
func (names settingNames) assignments(text string) iter.Seq[assignment] {
	return func(yield func(assignment) bool) {
		if !strings.ContainsAny(text, "=: \t") { // most values
			return
		}
		text := withoutInnerAssignments(text)
		for _, m := range wordAndSeparator.FindAllStringSubmatchIndex(text, -1) {
			word, separator := text[m[2]:m[3]], strings.TrimLeft(text[m[4]:m[5]], " \t")
			name := names.longestSuffix(word)
			isDotted := strings.Contains(name, ".")
			var found bool
			switch {
			case name == "":
				found = separator == "=" && dottedName.MatchString(word)
			case separator == "": // "name value", which also occurs in any sentence
				found = isDotted && name != word && !strings.HasSuffix(word, "."+name)
			case separator == ":" && m[1] < len(text), separator[0] == '"': // admin:9092 is an address
				found = isDotted
			default:
				found = true
			}
			if found && !yield(assignment{name, text[:m[3]-len(name)]}) {
				return
			}
		}
	}
}

// leadingName matches the name in the name=value of --topic-default and --listener.
var leadingName = regexp.MustCompile(`^[\w.-]+\s*[=:]`)

// checkValue returns an error if raw, a value of s as the file spells it, contains another setting. The
// error does not quote the value, which may be a password.
func (names settingNames) checkValue(file string, s setting, raw string) error {
	switch s.name {
	case "topic-default", "listener":
		if s.form != mapSetting {
			raw = leadingName.ReplaceAllString(raw, "")
		}
	case "dir", "log.dirs", "log.dir":
		if slices.ContainsFunc(s.values, mayExist) {
			return nil // it may hold data; checkLiteralValues warns
		}
	}
	escape := `write \= and \: for these characters in a value`
	if s.isYAML {
		escape = "quote the value if it is correct"
	}
	for a := range names.assignments(raw) {
		return s.problem(file, "its value contains another property%s; %s, or %s", inParentheses(a.name), adviceOnePerLine, escape)
	}
	return nil
}

func inParentheses(name string) string {
	if name == "" {
		return ""
	}
	return " (" + name + ")"
}

// commentedSetting is a setting in a comment that may be joined to it, or may be the end of a longer word.
type commentedSetting struct {
	name string
	line int
}

var (
	// namePrefix matches what precedes a known name in a longer one, as in metadata.log.dir.
	namePrefix = regexp.MustCompile(`^[a-z][\w.-]*[._-]$`)
	// gluedText matches text that has not merely quoted a name, or commented it out.
	gluedText = regexp.MustCompile(`[\pL\pN]|##`)
)

// checkComment looks for a setting that follows the text of a comment without a space. It returns an
// error for "# the endnum.partitions=3", and a doubt for "# sysadmin: Ada". A comment may mention
// a setting, or disable it.
func (names settingNames) checkComment(file string, line int, comment string) (doubts []commentedSetting, err error) {
	for a := range names.assignments(strings.TrimLeft(comment, "#!- \t")) {
		before := a.before[max(0, len(a.before)-nameRunesMax):]
		glued := before[strings.LastIndexAny(before, " \t")+1:]
		isFirstWord := glued == a.before && !strings.Contains(glued, listenerNamePrefix)
		isLongerName := namePrefix.MatchString(glued) && (isFirstWord || strings.HasPrefix(glued, listenerNamePrefix))
		if a.name == "" || isLongerName || !gluedText.MatchString(glued) {
			continue
		}
		last := rune(glued[len(glued)-1])
		_, isSecurity := securityProperties[a.name]
		isCompound := strings.ContainsAny(a.name, ".-")
		if isSecurity || slices.Contains(clientProperties, a.name) || unicode.IsDigit(last) || unicode.IsLetter(last) && isCompound {
			return nil, usagef("%s:%d: the comment is joined to the setting %s; %s, or put a space before the name if it is part of the comment",
				file, line, a.name, adviceOnePerLine)
		}
		doubts = []commentedSetting{{a.name, line}}
	}
	return doubts, nil
}

// yamlComment matches the comment in a line of YAML.
var yamlComment = regexp.MustCompile(`(?:^|\s)(#.*)`)

// checkYAMLComments applies checkComment to a YAML file.
func (names settingNames) checkYAMLComments(file string, text []byte) (doubts []commentedSetting, err error) {
	for i, line := range splitLines(text) {
		if !strings.Contains(line, "#") {
			continue
		}
		m := yamlComment.FindStringSubmatch(line)
		if m == nil {
			continue
		}
		more, err := names.checkComment(file, i+1, m[1])
		if err != nil {
			return nil, err
		}
		doubts = append(doubts, more...)
	}
	return doubts, nil
}

// checkYAMLValue applies checkValue to the scalars in n that are not quoted.
func (names settingNames) checkYAMLValue(file string, s setting, n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode && n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) == 0 {
		return names.checkValue(file, s, n.Value)
	}
	if n.Kind == yaml.MappingNode { // also as an element of a list
		s.form = mapSetting
	}
	for _, child := range n.Content {
		if err := names.checkYAMLValue(file, s, child); err != nil {
			return err
		}
	}
	return nil
}

var (
	ourAssignment = regexp.MustCompile(`(` + envPrefix + `[A-Z0-9_]+)=`)
	anyAssignment = regexp.MustCompile(`[A-Z]{2}_[A-Z0-9_]{2,}=`)
)

// joinedVariable returns the name of the variable of leat that value assigns, or "".
func joinedVariable(value string) string {
	if m := ourAssignment.FindStringSubmatch(value); m != nil {
		return m[1]
	}
	return ""
}

// checkEnvironment returns an error if a variable has swallowed the next line of an environment file.
func checkEnvironment(environ []string) error {
	for _, entry := range environ {
		variable, value, _ := strings.Cut(entry, "=")
		joined := joinedVariable(value)
		var found bool
		switch {
		case variable == envName("dir") && mayExist(value): // it may hold data; checkLiteralValues warns
		case !strings.HasPrefix(variable, envPrefix): // text with spaces may be a command line, as in SUDO_COMMAND
			found = joined != "" && !hasVariable(environ, joined) && !strings.ContainsFunc(value, unicode.IsSpace)
		case isSecretVariable(variable):
			found = joined != ""
		default:
			found = joined != "" || anyAssignment.MatchString(withoutInnerAssignments(value))
		}
		if found {
			return usagef("%s: its value contains another variable%s; %s of the environment file", variable, inParentheses(joined), adviceOnePerLine)
		}
	}
	return nil
}

// isSecretVariable reports whether a variable holds a password, which can be any text.
func isSecretVariable(name string) bool {
	return strings.HasSuffix(name, "_PASSWORD") || name == registryAuthEnv
}

func hasVariable(environ []string, name string) bool {
	return slices.ContainsFunc(environ, func(entry string) bool { return strings.HasPrefix(entry, name+"=") })
}

// warnOfJoinedSettings logs the settings that may be joined to a comment or to another program's variable.
func (c *serveConfig) warnOfJoinedSettings(environ []string, logger *slog.Logger) {
	warn := func(name, source string) {
		logger.Warn("setting: ignored, because it is part of a comment or of another variable", "setting", name, "source", source)
	}
	for _, s := range c.commented[:min(len(c.commented), doubtsMax)] {
		warn(s.name, fmt.Sprintf("%s:%d", c.file, s.line))
	}
	for _, entry := range environ {
		variable, value, _ := strings.Cut(entry, "=")
		joined := joinedVariable(value)
		if joined != "" && !hasVariable(environ, joined) {
			warn(joined, variable)
		}
	}
}
