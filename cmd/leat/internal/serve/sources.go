package serve

import (
	"log/slog"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// GivenSetting is a flag that is set, in the output of serve --check.
type GivenSetting struct {
	Name string `json:"name"`
	// Value is a string, or a list of strings.
	Value any `json:"value"`
	// Source is "flag", the name of a variable, or the config file. --listener can have several.
	Source string `json:"source"`
}

// Configure completes the command line with the environment, and both with the config file.
func (c *Config) Configure(flags *pflag.FlagSet, getenv func(string) string) (err error) {
	sources := make(map[string]string)
	listeners := 0
	credit := func(source func(flag string) string) {
		if listeners > 0 && len(c.listeners) > listeners {
			sources["listener"] += ", " + source("listener")
		}
		listeners = len(c.listeners)
		flags.VisitAll(func(f *pflag.Flag) {
			if f.Changed && sources[f.Name] == "" {
				sources[f.Name] = source(f.Name)
			}
		})
	}
	credit(func(string) string { return "flag" })
	if err := c.applyEnv(flags, getenv); err != nil {
		return err
	}
	credit(settings.EnvName)
	if err := c.applyFile(flags, getenv); err != nil {
		return err
	}
	credit(func(string) string { return c.file })
	if c.cluster.nodeIDFromHost {
		c.cluster.nodeID, err = hostNodeID(getenv)
		if err != nil {
			return err
		}
	}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed && isSetting(f) {
			c.given = append(c.given, GivenSetting{f.Name, publicValue(f), sources[f.Name]})
		}
	})
	return nil
}

// beneath starts a source of settings with lower precedence than the flags that are already set.
// apply sets a flag unless it is overridden. The values of --listener are overridden one by
// one, because dropping the others could drop a listener's security. The caller must call finish.
func (c *Config) beneath(flags *pflag.FlagSet) (apply func(settings.Setting, *pflag.Flag) error, finish func()) {
	changed := make(map[string]bool)
	flags.VisitAll(func(f *pflag.Flag) { changed[f.Name] = f.Changed })
	overrides := c.listeners
	c.listeners = nil
	apply = func(s settings.Setting, flag *pflag.Flag) error {
		if flag.Name == "listener" && len(s.Values) > 0 {
			s.Values = slices.DeleteFunc(slices.Clone(s.Values), func(v string) bool {
				key, _, _ := strings.Cut(v, "=")
				return slices.ContainsFunc(overrides, func(o string) bool {
					other, _, _ := strings.Cut(o, "=")
					return strings.EqualFold(key, other)
				})
			})
			s.Unset = slices.DeleteFunc(slices.Clone(s.Unset), func(u settings.UnsetVariable) bool { return !slices.Contains(s.Values, u.Value) })
			if len(s.Values) == 0 {
				return nil
			}
		} else if flag.Name != "listener" && changed[flag.Name] {
			return nil
		}
		return s.Set(flags, flag)
	}
	return apply, func() { c.listeners = append(c.listeners, overrides...) }
}

// publicValue returns the value of a flag without secrets.
func publicValue(f *pflag.Flag) any {
	list, ok := f.Value.(pflag.SliceValue)
	if !ok {
		return redactURL(f.Value.String())
	}
	values := []string{}
	for _, v := range list.GetSlice() {
		values = append(values, redactURL(v))
	}
	return values
}

// Flags name the files of passwords and keys, so only these parts of a URL can contain a secret.
var (
	urlUser  = regexp.MustCompile(`://[^/?]*@`)
	urlQuery = regexp.MustCompile(`(://[^?]*\?).+`)
)

func redactURL(s string) string {
	return urlQuery.ReplaceAllString(urlUser.ReplaceAllString(s, "://REDACTED@"), "${1}REDACTED")
}

// isSetting reports whether the environment and the config file can set a flag. The other flags
// would keep the server from starting.
func isSetting(f *pflag.Flag) bool { return f.Name != "help" && f.Name != "check" }

// applyEnv sets flags from their variables, except those given on the command line. An empty variable
// that settings.RejectEmptyFlags has accepted counts as unset. Other variables with the prefix are not errors: they may be meant for
// the client commands, or come from Kubernetes, which describes a service named leat in LEAT_PORT.
func (c *Config) applyEnv(flags *pflag.FlagSet, getenv func(string) string) (err error) {
	apply, finish := c.beneath(flags)
	defer finish()
	flags.VisitAll(func(f *pflag.Flag) {
		value := getenv(settings.EnvName(f.Name))
		if err != nil || value == "" || !isSetting(f) {
			return
		}
		s := settings.Setting{Form: settings.Scalar, Values: []string{value}}
		if settings.IsRepeatable(f) { // its values may contain commas
			s = settings.Setting{Form: settings.List}
			for v := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ';' || r == '\n' }) {
				v = strings.TrimSpace(v)
				if v != "" {
					s.Values = append(s.Values, v)
				}
			}
		}
		if serr := apply(s, f); serr != nil {
			err = cli.Usagef("%s: %s", settings.EnvName(f.Name), settings.Abridge(serr.Error(), settings.MessageRunesMax))
		}
	})
	return err
}

// serviceVariable matches the variables that Kubernetes defines for each service.
var serviceVariable = regexp.MustCompile(`_PORT(_|$)|_SERVICE_HOST$`)

// warnOfMisspelledEnv logs the variables in environ whose names are close to, or extend, that of a flag's.
func warnOfMisspelledEnv(environ []string, logger *slog.Logger) {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(Config).addFlags(flags)
	var names settings.NearNames
	flags.VisitAll(func(f *pflag.Flag) {
		if isSetting(f) {
			names = append(names, f.Name)
		}
	})
	for _, entry := range environ {
		variable, _, _ := strings.Cut(entry, "=")
		name, ours := strings.CutPrefix(variable, settings.EnvPrefix)
		if !ours || variable == adminPasswordEnv || variable == settings.RegistryAuthEnv || serviceVariable.MatchString(variable) {
			continue
		}
		near := names.Nearest(name)
		if near == "" {
			for _, flag := range names {
				if strings.HasPrefix(variable, settings.EnvName(flag)+"_") && len(flag) > len(near) {
					near = flag
				}
			}
		}
		if near != "" && settings.EnvName(near) != variable {
			logger.Warn("environment: ignoring unknown variable", "variable", variable, "did_you_mean", settings.EnvName(near))
		}
	}
}
