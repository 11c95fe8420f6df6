package main

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// givenSetting is a flag that is set, in the output of serve --check.
type givenSetting struct {
	Name string `json:"name"`
	// Value is a string, or a list of strings.
	Value any `json:"value"`
	// Source is "flag", the name of a variable, or the config file. --listener can have several.
	Source string `json:"source"`
}

// configure completes the command line with the environment, and both with the config file.
func (c *serveConfig) configure(flags *pflag.FlagSet, getenv func(string) string) (err error) {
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
	credit(envName)
	if err := c.applyFile(flags, getenv); err != nil {
		return err
	}
	credit(func(string) string { return c.file })
	if c.cluster.nodeIDFromHost {
		if c.cluster.nodeID, err = hostNodeID(getenv); err != nil {
			return err
		}
	}
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed && isSetting(f) {
			c.given = append(c.given, givenSetting{f.Name, publicValue(f), sources[f.Name]})
		}
	})
	return nil
}

// beneath starts a source of settings with lower precedence than the flags that are already set.
// apply sets a flag unless it is overridden. The values of --listener are overridden one by
// one, because dropping the others could drop a listener's security. The caller must call finish.
func (c *serveConfig) beneath(flags *pflag.FlagSet) (apply func(setting, *pflag.Flag) error, finish func()) {
	changed := make(map[string]bool)
	flags.VisitAll(func(f *pflag.Flag) { changed[f.Name] = f.Changed })
	overrides := c.listeners
	c.listeners = nil
	apply = func(s setting, flag *pflag.Flag) error {
		if flag.Name == "listener" && len(s.values) > 0 {
			s.values = slices.DeleteFunc(slices.Clone(s.values), func(v string) bool {
				key, _, _ := strings.Cut(v, "=")
				return slices.ContainsFunc(overrides, func(o string) bool {
					other, _, _ := strings.Cut(o, "=")
					return strings.EqualFold(key, other)
				})
			})
			s.unset = slices.DeleteFunc(slices.Clone(s.unset), func(u unsetVariable) bool { return !slices.Contains(s.values, u.value) })
			if len(s.values) == 0 {
				return nil
			}
		} else if flag.Name != "listener" && changed[flag.Name] {
			return nil
		}
		return s.set(flags, flag)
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
