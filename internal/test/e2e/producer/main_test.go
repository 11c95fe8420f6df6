package producer

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

// Values of package leat that the tests depend on.
const (
	bufferBytesMin = 64 << 10 // the smallest value of WithBufferBytes
)

func TestMain(m *testing.M) { testenv.Main(m) }
