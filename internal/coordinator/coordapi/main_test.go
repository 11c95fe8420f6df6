package coordapi_test

import (
	"testing"

	"github.com/leatlog/leat/internal/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }
