package records

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// Values of package leat that the tests depend on.
const (
	offsetsTopic = "__consumer_offsets"
)

func TestMain(m *testing.M) { testenv.Main(m) }
