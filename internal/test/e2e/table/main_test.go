package table

import (
	"testing"
	"time"

	"github.com/leatlog/leat/internal/test/testenv"
)

// Values of package leat that the tests depend on.
const (
	roundRunTimeout = time.Second          // how long a commit group waits for one call
	roundTime       = 5 * time.Millisecond // how long Process collects records for one commit
	rowTTLProperty  = "leat.row.ttl.ms"
	sweepInterval   = time.Second // between deletions of expired rows
)

func TestMain(m *testing.M) { testenv.Main(m) }
