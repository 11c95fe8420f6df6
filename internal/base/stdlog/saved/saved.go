// Package saved records the settings of the standard logger just before capnslog replaces them; see package stdlog.
// It has the same imports as capnslog, so that both become ready for initialization at the same moment.
package saved

import (
	_ "bufio"
	_ "bytes"
	_ "errors"
	_ "fmt"
	_ "io"
	"log"
	_ "os"
	_ "runtime"
	_ "strconv"
	_ "strings"
	_ "sync"
	_ "time"
)

// The settings of the standard logger.
var (
	Writer = log.Writer()
	Flags  = log.Flags()
	Prefix = log.Prefix()
)
