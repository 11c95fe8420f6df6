package main

import (
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// eachCommand calls visit for every command that runs, with its arguments after the program's name.
func eachCommand(cmd *cobra.Command, visit func(cmd *cobra.Command, path []string)) {
	if !cmd.HasSubCommands() {
		visit(cmd, strings.Fields(cmd.CommandPath())[1:])
	}
	for _, c := range cmd.Commands() {
		eachCommand(c, visit)
	}
}

// A command lists every flag in its help, except those for which it reports that they do not apply.
func TestHelpListsEveryFlag(t *testing.T) {
	t.Parallel()
	eachCommand(newApp(nil, io.Discard, io.Discard, env{}.get).root(), func(cmd *cobra.Command, path []string) {
		help := mustLeat(t, "", append(path, "--help")...)
		check := func(f *pflag.Flag) {
			if regexp.MustCompile(`(?m)^ +(-\w, )?--` + f.Name + `[ []`).MatchString(help) {
				return
			}
			// Without its other flags the command cannot start.
			value := strings.Trim(f.DefValue, "[]")
			_, isKeyFile := f.Value.(*settings.KeyFile)
			if isKeyFile || (value == "" && f.Value.Type() == "string") {
				value = "some" // a security setting rejects an empty value
			}
			r := leatIn(t, testContext(t), "", append(path, "--"+f.Name+"="+value)...)
			assert.Regexp(t, "--"+f.Name+" .*does not apply", r.stderr, "%s hides the flag", cmd.CommandPath())
		}
		cmd.LocalFlags().VisitAll(check)
		cmd.InheritedFlags().VisitAll(check)
	})
}

func TestHelpExamplesUseExistingFlags(t *testing.T) {
	t.Parallel()
	root := newApp(nil, io.Discard, io.Discard, env{}.get).root()
	invocation, flag := regexp.MustCompile(`\bleat ([^|\n"]*)`), regexp.MustCompile(`--([a-z][a-z-]*)`)
	eachCommand(root, func(cmd *cobra.Command, _ []string) {
		for _, example := range invocation.FindAllStringSubmatch(cmd.Example, -1) {
			used, _, err := root.Find(strings.Fields(example[1]))
			if !assert.NoError(t, err, example[0]) {
				continue
			}
			for _, name := range flag.FindAllStringSubmatch(example[1], -1) {
				assert.NotNil(t, used.Flag(name[1]), "%s: no flag %s", example[0], name[0])
			}
		}
	})
}
