package main

import (
	"cmp"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat/internal/admin/bytesize"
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
		c.cluster.nodeID, err = hostNodeID(getenv)
		if err != nil {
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

const envPrefix = "LEAT_"

// envName returns the environment variable of a flag of serve.
func envName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// isSetting reports whether the environment and the config file can set a flag. The other flags
// would keep the server from starting.
func isSetting(f *pflag.Flag) bool { return f.Name != "help" && f.Name != "check" }

// applyEnv sets flags from their variables, except those given on the command line. An empty
// variable counts as unset. Other variables with the prefix are not errors: they may be meant for
// the client commands, or come from Kubernetes, which describes a service named leat in LEAT_PORT.
func (c *serveConfig) applyEnv(flags *pflag.FlagSet, getenv func(string) string) (err error) {
	apply, finish := c.beneath(flags)
	defer finish()
	flags.VisitAll(func(f *pflag.Flag) {
		value := getenv(envName(f.Name))
		if err != nil || value == "" || !isSetting(f) {
			return
		}
		s := setting{form: scalarSetting, values: []string{value}}
		if isRepeatable(f) { // its values may contain commas
			s = setting{form: listSetting}
			for v := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ';' || r == '\n' }) {
				v = strings.TrimSpace(v)
				if v != "" {
					s.values = append(s.values, v)
				}
			}
		}
		if serr := apply(s, f); serr != nil {
			err = usagef("%s: %s", envName(f.Name), abridge(serr.Error(), messageRunesMax))
		}
	})
	return err
}

// serviceVariable matches the variables that Kubernetes defines for each service.
var serviceVariable = regexp.MustCompile(`_PORT(_|$)|_SERVICE_HOST$`)

// warnOfMisspelledEnv logs the variables in environ whose names are close to, or extend, that of a flag's.
func warnOfMisspelledEnv(environ []string, logger *slog.Logger) {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(serveConfig).addFlags(flags)
	var names nearNames
	flags.VisitAll(func(f *pflag.Flag) {
		if isSetting(f) {
			names = append(names, f.Name)
		}
	})
	for _, entry := range environ {
		variable, _, _ := strings.Cut(entry, "=")
		name, ours := strings.CutPrefix(variable, envPrefix)
		if !ours || variable == adminPasswordEnv || variable == registryAuthEnv || serviceVariable.MatchString(variable) {
			continue
		}
		near := names.nearest(name)
		if near == "" {
			for _, flag := range names {
				if strings.HasPrefix(variable, envName(flag)+"_") && len(flag) > len(near) {
					near = flag
				}
			}
		}
		if near != "" && envName(near) != variable {
			logger.Warn("environment: ignoring unknown variable", "variable", variable, "did_you_mean", envName(near))
		}
	}
}

// envReference matches ${NAME} and ${NAME:-default}, and the same with a second $ in front. Every
// other $ is literal, because passwords and certificate name rules contain them.
var envReference = regexp.MustCompile(`\$?\$\{([A-Z_][A-Z0-9_]*)(:-[^}]*)?\}`)

// expandEnv replaces the references to variables in the values of a YAML file. It runs after
// parsing, so that a variable cannot change the file's structure. Results are not expanded again.
// A reference to an unset variable is kept, and recorded in the setting.
func expandEnv(file string, settings []setting, getenv func(string) string) error {
	inserted, unset := 0, ""
	expand := func(reference string) string {
		if strings.HasPrefix(reference, "$$") {
			return reference[1:]
		}
		m := envReference.FindStringSubmatch(reference)
		value := cmp.Or(getenv(m[1]), strings.TrimPrefix(m[2], ":-"))
		if value == "" && m[2] == "" {
			unset = cmp.Or(unset, m[1])
			return reference
		}
		inserted += len(value)
		if inserted > configFileBytesMax {
			return ""
		}
		return value
	}
	for k := range settings {
		s := &settings[k]
		for i := range s.values {
			unset = ""
			s.unexpanded = s.unexpanded || strings.Contains(envReference.ReplaceAllString(s.values[i], " "), "${")
			s.values[i] = envReference.ReplaceAllStringFunc(s.values[i], expand)
			if inserted > configFileBytesMax {
				return s.problem(file, "environment variables add more than %s to the file", bytesize.Format(configFileBytesMax))
			}
			if unset != "" {
				s.unset = append(s.unset, unsetVariable{unset, s.values[i]})
			}
		}
	}
	return nil
}

// unsetVariable is a variable that is not set, and the value of a setting that refers to it.
type unsetVariable struct{ name, value string }

// Error implements error.
func (u unsetVariable) Error() string {
	return fmt.Sprintf("environment variable %s is not set; write ${%[1]s:-default} for a default, or $${%[1]s} for this text itself", u.name)
}
