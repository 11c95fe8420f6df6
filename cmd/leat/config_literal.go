package main

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// This file finds values that are written as in a shell script. leat takes them literally, so data would go
// to a directory such as ./$HOME, which in a container is outside the volume.

// curlyQuotes are the characters that word processors put in place of " and '.
const curlyQuotes = "“”„‘’‚"

// literalForms lists the syntax that has no meaning in a value. The first match applies.
var literalForms = []struct {
	pattern *regexp.Regexp
	cause   string
}{
	{regexp.MustCompile(`^[` + curlyQuotes + `]`), "curly quotes are part of the value"},
	{regexp.MustCompile(`^["']|^[^=]*["']$|/["']|["']/`), "quotes are part of the value"},
	{regexp.MustCompile(`\s(#|//|;)|;$`), "a comment or semicolon after the value is part of it"},
	{regexp.MustCompile(`(^|^file:///)~([\w.-]*([/\\]|$))`), "~ is not expanded"},
	{regexp.MustCompile("\\$[A-Za-z_{(]|`.*`|%[A-Za-z_]\\w{2,}%|^%[A-Za-z]/|\\{\\{.*\\}\\}"), "variables and commands are not expanded"},
	{regexp.MustCompile(`^[\s\p{Z}]|[\s\p{Z}]$|[\p{Cc}\p{Cf}]`), "a space at either end, or an invisible character, is part of the value"},
	{regexp.MustCompile(`\\ |\\$|^=`), "a backslash or a second = is part of the value"},
}

// literalCause says which syntax in value is taken literally, or returns "".
func literalCause(value string) string {
	if os.PathSeparator == '\\' {
		value = strings.ReplaceAll(value, `\`, "/")
	}
	for _, form := range literalForms {
		if form.pattern.MatchString(value) {
			return form.cause
		}
	}
	return ""
}

// mayExist reports whether a path exists, or is hidden from this user.
func mayExist(path string) bool {
	_, err := os.Stat(path)
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// rejectLiteralDirectory returns a usageError instead of letting a command create a directory whose name contains
// shell syntax. It accepts such a name in the part of the path that exists, which may hold data.
func rejectLiteralDirectory(argument, dir string) error {
	cause := literalCause(dir)
	if cause == "" {
		return nil
	}
	existing := dir
	for !mayExist(existing) && existing != filepath.Dir(existing) {
		existing = filepath.Dir(existing)
	}
	if literalCause(existing) != "" {
		return nil
	}
	return hintf(usagef("%s %q: %s", argument, dir, cause), "write the plain, absolute path; only an existing directory can have such a name")
}

// checkLiteralValues rejects a new data directory with shell syntax in its name, and logs the other settings
// with such syntax.
func (c *serveConfig) checkLiteralValues(logger *slog.Logger) error {
	for _, s := range c.given {
		if s.Source == c.file && slices.Contains(c.escaped, s.Name) {
			continue // the file asks for the literal text
		}
		if s.Name == "dir" {
			if err := rejectLiteralDirectory("--dir", c.dir); err != nil {
				return fmt.Errorf("%w (source: %s)", err, s.Source)
			}
		}
		cause := s.literalCause()
		if cause != "" {
			logger.Warn("setting: the value is taken literally", "cause", cause, "setting", s.Name, "source", s.Source)
		}
	}
	return nil
}

// literalCause applies the function literalCause to the values of a setting.
func (s givenSetting) literalCause() string {
	values, isList := s.Value.([]string)
	if !isList {
		values = []string{fmt.Sprint(s.Value)}
	}
	for _, value := range values {
		switch s.Name {
		case "certificate-names": // regular expressions
			continue
		case "seeds": // parsing ignores the spaces around an item
			value = strings.TrimSpace(value)
		case "topic-default", "listener":
			_, value, _ = strings.Cut(value, "=")
		case "dir":
			for a := range serverSettingNames(new(serveConfig).flags()).assignments(value) {
				return "the value contains another property" + inParentheses(a.name)
			}
		}
		cause := literalCause(value)
		if cause != "" {
			return cause
		}
	}
	return ""
}

// explainLiteralPath adds a hint to the error about a missing file whose name contains shell syntax.
func explainLiteralPath(err error) error {
	missing, ok := errors.AsType[*fs.PathError](err)
	if ok && errors.Is(missing, fs.ErrNotExist) && literalCause(missing.Path) != "" {
		return hintf(err, "%s; write the plain, absolute path", literalCause(missing.Path))
	}
	return err
}

// explainCurlyQuotes adds a hint to a usageError that quotes a value with curly quotes.
func explainCurlyQuotes(err error) error {
	if errors.As(err, new(*usageError)) && strings.ContainsAny(err.Error(), curlyQuotes) {
		return hintf(err, "curly quotes are part of the value; remove them")
	}
	return err
}
