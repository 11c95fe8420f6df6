package main

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
)

// targetConnection is the second connection of "leat mirror". It has the connection flags with the prefix --target-, and
// inherits nothing from the first: the source's credentials must not reach the target.
type targetConnection struct {
	connection
	shown map[*pflag.Flag]*pflag.Flag // the prefixed copy of each flag of connection
}

const targetPasswordEnv = "LEAT_TARGET_PASSWORD"

var (
	connectionFlag = regexp.MustCompile(`(^|[\s(])--(brokers|command-config|password-file|sasl-mechanism|tls|token-file|user)\b`)
	envHelp        = regexp.MustCompile(`; env .*`)
)

// forTarget rewrites a text about the connection flags for those of the target.
func forTarget(text string) string {
	text = connectionFlag.ReplaceAllString(text, "$1--target-$2")
	return strings.NewReplacer("--target-command-config", "--target-config", passwordEnv, targetPasswordEnv).Replace(text)
}

func (t *targetConnection) addFlags(to *pflag.FlagSet, getenv func(string) string) {
	own := pflag.NewFlagSet("target", pflag.ContinueOnError)
	t.connection.addFlags(own, func(string) string { return "" })
	t.brokers, t.login.password, t.shown = nil, getenv(targetPasswordEnv), make(map[*pflag.Flag]*pflag.Flag)
	own.Lookup("brokers").DefValue = "[]"
	own.VisitAll(func(f *pflag.Flag) {
		if f.Name == "timeout" {
			return
		}
		shown := *f
		shown.Name, shown.Usage = forTarget("--" + f.Name)[2:], "for the target: "+forTarget(envHelp.ReplaceAllString(f.Usage, ""))
		if f.Name == "user" {
			shown.Usage += "; env " + targetPasswordEnv + " for the password"
		}
		t.shown[f] = &shown
		to.AddFlag(&shown)
	})
}

// access returns the target's options, or a UsageError. source has the settings that both share.
func (t *targetConnection) access(source *connection, waits *waiting.Reporter) ([]kgo.Opt, error) {
	for own, shown := range t.shown {
		own.Changed = shown.Changed
	}
	t.timeout, t.dial = source.timeout, source.dial
	if len(t.brokers) == 0 && t.file == "" {
		return nil, cli.Usagef("--target-brokers or --target-config is required")
	}
	if err := t.applyFile(); err != nil {
		return nil, t.explain(err)
	}
	if len(t.brokers) == 0 {
		return nil, cli.Usagef("--target-config %s has no bootstrap.servers; add it, or set --target-brokers", t.file)
	}
	options, err := t.connection.access(waits)
	return options, t.explain(err)
}

// explain rewrites an error of the connection, so that it names the target's flags.
func (t *targetConnection) explain(err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return err
	}
	text := forTarget(err.Error())
	for _, name := range []string{t.file, t.login.user, t.login.passwordFile, t.login.tokenFile, t.tlsFiles.CA.File, t.tlsFiles.Cert.File, t.tlsFiles.Key.File} {
		text = strings.ReplaceAll(text, forTarget(name), name) // the user's own names stay as they are
	}
	out := errors.New("target: " + text)
	if hint := hintOf(err); strings.Contains(hint, brokersEnv) { // the target has no default address
		out = cli.Hintf(out, "check --target-brokers, or bootstrap.servers in --target-config")
	} else if hint != "" {
		out = cli.Hintf(out, "%s", forTarget(hint))
	}
	if errors.As(err, new(*cli.UsageError)) {
		out = cli.Usagef("%w", out)
	}
	return out
}
