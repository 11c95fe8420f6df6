package main

import (
	"regexp"

	"github.com/spf13/pflag"
)

// givenSetting is a flag that is set, in the output of serve --check.
type givenSetting struct {
	Name string `json:"name"`
	// Value is a string, or a list of strings.
	Value any `json:"value"`
	// Source is "flag", the name of a variable, or the config file.
	Source string `json:"source"`
}

// configure completes the command line with the environment, and both with the config file.
func (c *serveConfig) configure(flags *pflag.FlagSet, getenv func(string) string) (err error) {
	sources := make(map[string]string)
	credit := func(source func(flag string) string) {
		flags.VisitAll(func(f *pflag.Flag) {
			if f.Changed && sources[f.Name] == "" {
				sources[f.Name] = source(f.Name)
			}
		})
	}
	credit(func(string) string { return "flag" })
	if err := applyEnv(flags, getenv); err != nil {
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
