package settings

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/leatlog/leat/internal/base/bytesize"
)

const EnvPrefix = "LEAT_"

// EnvName returns the environment variable of a flag of serve.
func EnvName(flag string) string {
	return EnvPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// EnvReference matches ${NAME} and ${NAME:-default}, and the same with a second $ in front. Every
// other $ is literal, because passwords and certificate name rules contain them.
var EnvReference = regexp.MustCompile(`\$?\$\{([A-Z_][A-Z0-9_]*)(:-[^}]*)?\}`)

// ExpandEnv replaces the references to variables in the values of a YAML file. It runs after
// parsing, so that a variable cannot change the file's structure. Results are not expanded again.
// A reference to an unset variable is kept, and recorded in the setting.
func ExpandEnv(file string, settings []Setting, getenv func(string) string) error {
	inserted, unset := 0, ""
	expand := func(reference string) string {
		if strings.HasPrefix(reference, "$$") {
			return reference[1:]
		}
		m := EnvReference.FindStringSubmatch(reference)
		value := cmp.Or(getenv(m[1]), strings.TrimPrefix(m[2], ":-"))
		if value == "" && m[2] == "" {
			unset = cmp.Or(unset, m[1])
			return reference
		}
		inserted += len(value)
		if inserted > FileBytesMax {
			return ""
		}
		return value
	}
	for k := range settings {
		s := &settings[k]
		for i := range s.Values {
			unset = ""
			s.Unexpanded = s.Unexpanded || strings.Contains(EnvReference.ReplaceAllString(s.Values[i], " "), "${")
			s.Values[i] = EnvReference.ReplaceAllStringFunc(s.Values[i], expand)
			if inserted > FileBytesMax {
				return s.Problem(file, "environment variables add more than %s to the file", bytesize.Format(FileBytesMax))
			}
			if unset != "" {
				s.Unset = append(s.Unset, UnsetVariable{unset, s.Values[i]})
			}
		}
	}
	return nil
}

// UnsetVariable is a variable that is not set, and the value of a setting that refers to it.
type UnsetVariable struct{ name, Value string }

// Error implements error.
func (u UnsetVariable) Error() string {
	return fmt.Sprintf("environment variable %s is not set; write ${%[1]s:-default} for a default, or $${%[1]s} for this text itself", u.name)
}
