package replicationtest

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }
