package main

import (
	"errors"
	"fmt"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base/textfile"
)

const (
	keyFileFlag = "bucket-key-file"
	dirKeyFlag  = "dir-key-file"
	// unencryptedFlag is leat.RemoteConfig.AllowUnencrypted.
	unencryptedFlag      = "bucket-allow-unencrypted"
	unencryptedFlagUsage = "allow --" + dirKeyFlag + " without --" + keyFileFlag + ", although the bucket then gets the records as plaintext"
)

var errUnencryptedBucket = usagef("--%s is set, but the bucket would get the records as plaintext; set --%s, or accept that with --%s",
	dirKeyFlag, keyFileFlag, unencryptedFlag)

// keyFile is a flag that names a file of encryption keys. It rejects an empty name, which an unset shell variable
// would turn into data without encryption.
type keyFile string

var _ pflag.Value = (*keyFile)(nil)

func (k *keyFile) Set(s string) error {
	*k = keyFile(s)
	if s == "" {
		return errors.New("must name a file")
	}
	return nil
}

func (k *keyFile) String() string { return string(*k) }
func (*keyFile) Type() string     { return "string" }

// read returns the keys, or nil if the flag is not set.
func (k keyFile) read() ([][]byte, error) {
	if k == "" {
		return nil, nil
	}
	text, err := textfile.Read(string(k), textfile.SecretBytesMax)
	if err != nil {
		return nil, fmt.Errorf("key file: %w", err)
	}
	keys, err := bucket.ParseKeys(text)
	if err != nil {
		return nil, usagef("key file %s: %w", k, err)
	}
	return keys, nil
}

// keySource reads a key file for leat.Config.Encryption.
func keySource(k keyFile) (leat.KeySource, error) {
	keys, err := k.read()
	if keys == nil {
		return nil, err
	}
	return leat.Keys(keys...), nil
}

// addKeyFileFlag adds --bucket-key-file to a command other than serve, with serve's variable as its default.
func (a *app) addKeyFileFlag(f *pflag.FlagSet, k *keyFile) {
	*k = keyFile(a.getenv(envName(keyFileFlag)))
	f.Var(k, keyFileFlag, "`file` with the bucket's encryption keys ($"+envName(keyFileFlag)+")")
}

// addDirKeyFlag is addKeyFileFlag for --dir-key-file. of names the directories that it applies to.
func (a *app) addDirKeyFlag(f *pflag.FlagSet, k *keyFile, of string) {
	*k = keyFile(a.getenv(envName(dirKeyFlag)))
	f.Var(k, dirKeyFlag, "`file` with the encryption keys of "+of+" ($"+envName(dirKeyFlag)+")")
}
