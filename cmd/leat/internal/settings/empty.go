package settings

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
)

// A template or a script leaves a value empty if its variable is not set. If that counted as no setting, leat would
// run without the protection that the setting was meant to turn on.

// ErrEmpty is the error for a security setting without a value.
var ErrEmpty = errors.New("is empty, but it is a security setting; give it a value, or remove it")

// protectiveFlag matches the flags that protect something, or that name a file of such settings. The flags that open
// access are missing, because their default is safe.
var protectiveFlag = regexp.MustCompile(`(^|-)(tls-.*|token-.*|password-file|key-file)$|^(` +
	`authorize|admin|super-user|session-lifetime|certificate-names|sasl-enabled-mechanisms|require-sasl|delete-topics|` +
	`max-connections|max-connections-per-address|console-login|console-read-only|schema-registry-ca|config)$`)

// checkNotEmpty returns ErrEmpty if a protective flag gets no values, or a blank one.
func checkNotEmpty(flag *pflag.Flag, values ...string) error {
	isBlank := func(v string) bool { return strings.TrimSpace(v) == "" }
	isEmpty := len(values) == 0 || slices.ContainsFunc(values, isBlank)
	isTopicConfig := flag.Name == "config" && IsRepeatable(flag) // as in "leat topic create"
	if isEmpty && protectiveFlag.MatchString(flag.Name) && !isTopicConfig {
		return ErrEmpty
	}
	return nil
}

// RejectEmptyFlags returns a UsageError if the command line or a variable in environ leaves a protective flag empty.
func RejectEmptyFlags(flags *pflag.FlagSet, environ []string) (err error) {
	flags.VisitAll(func(f *pflag.Flag) {
		values := []string{f.Value.String()}
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values = list.GetSlice()
		}
		switch {
		case err != nil:
		case f.Changed && checkNotEmpty(f, values...) != nil:
			err = cli.Usagef("--%s %w", f.Name, ErrEmpty)
		case !f.Changed && slices.Contains(environ, EnvName(f.Name)+"=") && checkNotEmpty(f) != nil:
			err = cli.Usagef("%s %w", EnvName(f.Name), ErrEmpty)
		}
	})
	return err
}
