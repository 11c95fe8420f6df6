package settings

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
)

// This file finds values that are written as in a shell script. leat takes them literally, so data would go
// to a directory such as ./$HOME, which in a container is outside the volume.

// shellSyntax matches a path with syntax that leat does not interpret.
var shellSyntax = regexp.MustCompile(strings.Join([]string{
	`^["'“”„‘’‚]|^[^=]*["']$|/["']|["']/`, // quotes
	`\w(\.\w+)+\s*=`,             // the next line of a config file
	`\s(#|//|;)|;$`,              // a comment
	`(^|^file:///)~[\w.-]*(/|$)`, // the home directory
	"\\$[A-Za-z_{(]|`.*`|%[A-Za-z_]\\w{2,}%|^%[A-Za-z]/|\\{\\{.*\\}\\}", // variables and commands
	`^[\s\p{Z}]|[\s\p{Z}]$|[\p{Cc}\p{Cf}]|\\ |\\$|^=`,                   // invisible characters and escapes
}, "|"))

// mayExist reports whether a path exists, or is hidden from this user.
func mayExist(path string) bool {
	_, err := os.Stat(path)
	return err == nil || errors.Is(err, fs.ErrPermission)
}

// RejectLiteralDirectory returns a UsageError instead of letting a command create a directory whose name contains
// shell syntax. It accepts such a name in the part of the path that exists, which may hold data.
func RejectLiteralDirectory(argument, dir string) error {
	if !shellSyntax.MatchString(filepath.ToSlash(dir)) {
		return nil
	}
	existing := dir
	for !mayExist(existing) && existing != filepath.Dir(existing) {
		existing = filepath.Dir(existing)
	}
	if shellSyntax.MatchString(filepath.ToSlash(existing)) {
		return nil
	}
	return cli.Hintf(cli.Usagef("%s %q: quotes, ~, variables, comments, settings and invisible characters would become part of the name", argument, dir),
		"write the plain, absolute path; only an existing directory can have such a name")
}
