package settings

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf8"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base/textfile"
)

const (
	KeyFileFlag = "bucket-key-file"
	DirKeyFlag  = "dir-key-file"
	// UnencryptedFlag is leat.RemoteConfig.AllowUnencrypted.
	UnencryptedFlag      = "bucket-allow-unencrypted"
	UnencryptedFlagUsage = "allow --" + DirKeyFlag + " without --" + KeyFileFlag + ", although the bucket then gets the records as plaintext"
)

var ErrUnencryptedBucket = cli.Usagef("--%s is set, but the bucket would get the records as plaintext; set --%s, or accept that with --%s",
	DirKeyFlag, KeyFileFlag, UnencryptedFlag)

// KeyFile is a flag that names a file of encryption keys. It rejects an empty name, which an unset shell variable
// would turn into data without encryption.
type KeyFile string

func (k *KeyFile) Set(s string) error {
	*k = KeyFile(s)
	if s == "" {
		return errors.New("must name a file")
	}
	return nil
}

func (k *KeyFile) String() string { return string(*k) }

func (*KeyFile) Type() string { return "string" }

// Read returns the keys, or nil if the flag is not set.
func (k KeyFile) Read() ([][]byte, error) {
	if k == "" {
		return nil, nil
	}
	text, err := textfile.Read(string(k), textfile.SecretBytesMax)
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	keys, err := bucket.ParseKeys(text)
	if err != nil {
		return nil, cli.Usagef("key file %s: %w", k, err)
	}
	return keys, nil
}

// ReadSecret returns the content of a file without the trailing newline. The name "-" means stdin,
// unless stdin is nil.
func ReadSecret(flag, file string, stdin io.Reader) (_ string, err error) {
	var text []byte
	if file == "-" && stdin != nil {
		text, err = textfile.ReadFrom(stdin, "stdin", textfile.SecretBytesMax)
	} else {
		text, err = textfile.Read(file, textfile.SecretBytesMax)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", flag, err)
	}
	secret := strings.TrimRight(string(text), "\r\n")
	switch {
	case secret == "":
		return "", cli.Usagef("%s %s is empty", flag, file)
	case strings.ContainsAny(secret, "\r\n\x00"), !utf8.ValidString(secret):
		return "", cli.Usagef("%s %s must be one line of text", flag, file)
	}
	return secret, nil
}

var SASLMechanisms = []string{"SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN"}
