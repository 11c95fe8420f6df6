// Package stdlog undoes the takeover of the standard logger by capnslog, which dragonboat imports. A package that
// imports dragonboat imports stdlog too.
//
// Resetting the logger to its defaults would override a package of the program that was initialized earlier. So
// package saved records the settings just before capnslog's init, and this package restores them just after it.
//
// Both rely on the order in the Go specification: of the packages whose imports are initialized, the one with the first
// import path is next. leat's path precedes capnslog's. This package must therefore import nothing that capnslog does not.
// A package whose path lies between the two, and that imports log/syslog, can still lose the settings of its init.
package stdlog

import (
	"log"

	_ "github.com/lni/goutils/logutil/capnslog" // initialized before this package

	"github.com/leatlog/leat/internal/base/stdlog/saved"
)

func init() {
	log.SetOutput(saved.Writer)
	log.SetFlags(saved.Flags)
	log.SetPrefix(saved.Prefix)
}
