package main

import (
	"github.com/spf13/pflag"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// addKeyFileFlag adds --bucket-key-file to a command other than serve, with serve's variable as its default.
func (a *app) addKeyFileFlag(f *pflag.FlagSet, k *settings.KeyFile) {
	*k = settings.KeyFile(a.Getenv(settings.EnvName(settings.KeyFileFlag)))
	f.Var(k, settings.KeyFileFlag, "`file` with the bucket's encryption keys ($"+settings.EnvName(settings.KeyFileFlag)+")")
}

// addDirKeyFlag is addKeyFileFlag for --dir-key-file. of names the directories that it applies to.
func (a *app) addDirKeyFlag(f *pflag.FlagSet, k *settings.KeyFile, of string) {
	*k = settings.KeyFile(a.Getenv(settings.EnvName(settings.DirKeyFlag)))
	f.Var(k, settings.DirKeyFlag, "`file` with the encryption keys of "+of+" ($"+settings.EnvName(settings.DirKeyFlag)+")")
}
