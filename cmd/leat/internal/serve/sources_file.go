package serve

import (
	"slices"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// applyFile sets flags from the config file, except those that are already set. The file
// is either a Kafka broker's properties file, or one YAML mapping from names to a scalar, a list or
// a map of scalars. In both formats a setting uses the flag's name or Kafka's. Errors include the
// file, line and setting name.
func (c *Config) applyFile(flags *pflag.FlagSet, getenv func(string) string) error {
	file := c.file
	if file == "" {
		return nil
	}
	written, err := settings.ReadFile(file, serverSettingNames(flags), getenv)
	if err != nil {
		return err
	}
	if err := settings.CheckCount(file, written); err != nil {
		return err
	}
	all, err := fromKafka(c, written, flags, getenv)
	if err != nil {
		return err
	}
	seen := make(map[string]*settings.Setting)
	for i := range all {
		s := &all[i]
		flag := flags.Lookup(s.FlagName())
		if flag == nil || flag.Name == "config" || !isSetting(flag) {
			return s.Problem(file, "unknown setting%s; use flag names without the leading dashes, or Kafka broker properties", newNearNames(flags).Hint(s.Name))
		}
		if first, twice := seen[flag.Name]; twice && !settings.IsRepeatable(flag) {
			return s.Problem(file, "%s is already set on line %d", flag.Name, first.Line)
		}
		seen[flag.Name] = s
	}
	apply, finish := c.beneath(flags)
	defer finish()
	translated := make(map[string]bool)
	for _, s := range all {
		if err := apply(s, flags.Lookup(s.FlagName())); err != nil {
			return s.Problem(file, "%v", err)
		}
		translated[s.Name] = true
	}
	// Some properties take effect without a flag, or besides their flags.
	for _, s := range written {
		if s.Unexpanded {
			c.unexpanded = append(c.unexpanded, s)
		}
		onlyFlags := translated[s.Name] && s.Name != "listeners" && s.Name != "controller.quorum.voters"
		if len(s.Unset) > 0 && !onlyFlags && !slices.Contains(c.unused, s.Name) {
			return s.Problem(file, "%v", s.Unset[0])
		}
	}
	return nil
}
