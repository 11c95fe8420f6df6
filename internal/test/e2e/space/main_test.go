// Package space tests every kind of write at every level of free disk space, standalone and in a cluster.
package space

import (
	"testing"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }
