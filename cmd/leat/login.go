package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/term"

	"github.com/leatlog/leat/internal/textfile"
)

const (
	userEnv     = "LEAT_USER"
	passwordEnv = "LEAT_PASSWORD"
)

// login holds the SASL credentials of a command.
type login struct {
	user         string
	password     string // from the environment or --command-config
	passwordFile string
	mechanism    string
	tokenFile    string
}

var mechanisms = []string{"SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"}

func (l *login) addFlags(f *pflag.FlagSet, getenv func(string) string) {
	l.password = getenv(passwordEnv)
	f.StringVar(&l.user, "user", getenv(userEnv), "authenticate as this `user`; env "+userEnv+", and "+passwordEnv+" for the password")
	f.StringVar(&l.passwordFile, "password-file", "", "`file` with the password of --user")
	f.StringVar(&l.mechanism, "sasl-mechanism", "", "SASL mechanism: "+strings.Join(mechanisms, ", ")+" (default the SCRAM mechanism that the brokers support)")
	f.StringVar(&l.tokenFile, "token-file", "", "authenticate with the OAuth token in this `file`")
}

// options returns the client's SASL options, or none without credentials.
func (l *login) options() ([]kgo.Opt, error) {
	if l.tokenFile != "" {
		if l.user != "" || l.mechanism != "" {
			return nil, usagef("--token-file cannot be combined with --user or --sasl-mechanism")
		}
		if _, err := readSecret("--token-file", l.tokenFile, nil); err != nil {
			return nil, err
		}
		// The file is read for each connection, because the token may have been rotated.
		return []kgo.Opt{kgo.SASL(oauth.Oauth(func(context.Context) (oauth.Auth, error) {
			token, err := readSecret("--token-file", l.tokenFile, nil)
			return oauth.Auth{Token: token}, err
		}))}, nil
	}
	if l.user == "" {
		if l.passwordFile != "" || l.mechanism != "" {
			return nil, usagef("--password-file and --sasl-mechanism require --user")
		}
		return nil, nil
	}
	password := l.password
	if l.passwordFile != "" {
		var err error
		if password, err = readSecret("--password-file", l.passwordFile, nil); err != nil {
			return nil, err
		}
	}
	if password == "" {
		return nil, usagef("--user %s requires a password: use --password-file, or set %s", l.user, passwordEnv)
	}
	auth := scram.Auth{User: l.user, Pass: password}
	all := map[string]sasl.Mechanism{
		"SCRAM-SHA-256": auth.AsSha256Mechanism(),
		"SCRAM-SHA-512": auth.AsSha512Mechanism(),
		"PLAIN":         plain.Auth{User: l.user, Pass: password}.AsMechanism(),
	}
	if l.mechanism == "" {
		return []kgo.Opt{kgo.SASL(all["SCRAM-SHA-256"], all["SCRAM-SHA-512"])}, nil
	}
	m := all[strings.ToUpper(l.mechanism)]
	if m == nil {
		return nil, usagef("--sasl-mechanism %q must be %s", l.mechanism, strings.Join(mechanisms, ", "))
	}
	return []kgo.Opt{kgo.SASL(m)}, nil
}

// secretBytesMax bounds a password or token file, to catch a wrong file name.
const secretBytesMax = 64 << 10

// readSecret returns the content of a file without the trailing newline. The name "-" means stdin,
// unless stdin is nil.
func readSecret(flag, file string, stdin io.Reader) (string, error) {
	in := stdin
	if file != "-" || stdin == nil {
		f, err := os.Open(file)
		if err != nil {
			return "", usagef("%s: %w", flag, err)
		}
		defer f.Close()
		in = f
	}
	b, err := io.ReadAll(io.LimitReader(in, secretBytesMax+1))
	if err != nil {
		return "", fmt.Errorf("%s %s: %w", flag, file, err)
	}
	secret := strings.TrimRight(string(textfile.Decode(b)), "\r\n")
	switch {
	case len(b) > secretBytesMax:
		return "", usagef("%s %s is larger than %d KiB, too large for a password or token", flag, file, secretBytesMax>>10)
	case secret == "":
		return "", usagef("%s %s is empty", flag, file)
	case strings.ContainsAny(secret, "\r\n\x00"), !utf8.ValidString(secret):
		return "", usagef("%s %s must be one line of text", flag, file)
	}
	return secret, nil
}

// newPassword reads a user's new password from a file or stdin, or prompts for it twice on a
// terminal.
func (a *app) newPassword(file string) (string, error) {
	stdin, ok := a.stdin.(*os.File)
	if file != "" || !ok || !term.IsTerminal(int(stdin.Fd())) {
		return readSecret("--new-password-file", cmp.Or(file, "-"), a.stdin)
	}
	ask := func(prompt string) (string, error) {
		fmt.Fprint(a.stderr, prompt)
		b, err := term.ReadPassword(int(stdin.Fd()))
		fmt.Fprintln(a.stderr)
		return string(b), err
	}
	password, err := ask("new password: ")
	if err != nil {
		return "", err
	}
	again, err := ask("repeat password: ")
	switch {
	case err != nil:
		return "", err
	case password == "":
		return "", errors.New("the password is empty")
	case password != again:
		return "", errors.New("passwords do not match")
	}
	return password, nil
}
