package settings

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/base/textfile"
)

const (
	// FileBytesMax bounds the size of a config file and the expansion of its YAML aliases.
	FileBytesMax = textfile.ConfigBytesMax
	// settingsMax bounds the number of settings. A Kafka broker has fewer than 400 properties.
	settingsMax = 2000
	// NameRunesMax and MessageRunesMax bound how much of the file an error quotes.
	NameRunesMax, MessageRunesMax = 200, 600
)

// Setting is one entry of a config file.
type Setting struct {
	Name string
	Flag string // the flag it sets; "" means the flag of the same name
	Line int
	Form Form
	// IsYAML is set unless the setting is from a properties file.
	IsYAML bool
	// Values holds one scalar, the elements of a list, or name=value for each entry of a map.
	Values []string
	// Unset is an error only if the setting is applied.
	Unset []UnsetVariable
	// Unexpanded is set if a YAML value has a ${ that is not a reference to a variable.
	Unexpanded bool
}

// Problem returns a UsageError that points to the setting. If a variable is unset, it reports that
// instead, as the likely cause.
func (s *Setting) Problem(file, format string, args ...any) error {
	if len(s.Unset) > 0 && !slices.ContainsFunc(args, func(a any) bool { _, is := a.(UnsetVariable); return is }) {
		format, args = "%v", []any{s.Unset[0]}
	}
	return cli.Usagef("%s:%d: %s: %s", file, s.Line, Abridge(s.Name, NameRunesMax), Abridge(fmt.Sprintf(format, args...), MessageRunesMax))
}

// Set assigns the setting's values to a flag.
func (s *Setting) Set(flags *pflag.FlagSet, flag *pflag.Flag) error {
	_, isList := flag.Value.(pflag.SliceValue)
	switch {
	case len(s.Unset) > 0:
		return s.Unset[0]
	case s.Form != Other && checkNotEmpty(flag, s.Values...) != nil:
		return ErrEmpty
	case s.Form == Scalar && flag.Value.Type() == "bool":
		return flags.Set(flag.Name, BoolWord(s.Values[0]))
	case s.Form == Scalar:
		return flags.Set(flag.Name, s.Values[0])
	case s.Form == Other && flag.Name == "listener":
		return errors.New(`must not be nested; write one dotted name for each value, such as outside.listen: ":9094"`)
	case s.Form == List && isList, s.Form == Map && IsRepeatable(flag):
		for _, v := range s.Values {
			if err := flags.Set(flag.Name, v); err != nil {
				return err
			}
		}
		return nil
	case isList:
		return errors.New("must be a list of plain values")
	}
	return fmt.Errorf("must be a value (%s)", flag.Value.Type())
}

// FlagName returns the name of the flag that the setting sets.
func (s *Setting) FlagName() string { return cmp.Or(s.Flag, s.Name) }

// PlaceUnder tells how to write name as an entry of a flag.
func (s *Setting) PlaceUnder(flag, name string) string {
	if s.IsYAML {
		return "indent " + name + " under " + flag + ":"
	}
	return "write " + flag + "=" + name + "=VALUE"
}

type Form uint8

const (
	Scalar Form = iota
	List
	Map
	Null
	Other // nested
)

func CheckCount(file string, settings []Setting) error {
	if len(settings) > settingsMax {
		return cli.Usagef("config file %s has %d settings, the limit is %d", file, len(settings), settingsMax)
	}
	return nil
}

// Abridge cuts text to at most n characters, and marks the cut.
func Abridge(text string, n int) string {
	if short := fmt.Sprintf("%.*s", n, text); len(short) < len(text) {
		return short + "..."
	}
	return text
}

// IsRepeatable reports whether a flag accumulates its values.
func IsRepeatable(flag *pflag.Flag) bool { return flag.Value.Type() == "stringArray" }

// BoolWord maps YAML 1.1 booleans (yes, no, on, off) to Go's.
func BoolWord(s string) string {
	switch strings.ToLower(s) {
	case "yes", "on":
		return "true"
	case "no", "off":
		return "false"
	}
	return s
}
