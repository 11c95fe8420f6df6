package queue

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// Values of package leat that the tests depend on.
const (
	canceledPerJobMax = 3       // overdue calls that one job may leave running
	replacedCallsMax  = 1000    // overdue calls that Work replaces
	workersMax        = 100_000 // the largest value of WithWorkers
)

func TestMain(m *testing.M) { testenv.Main(m) }
