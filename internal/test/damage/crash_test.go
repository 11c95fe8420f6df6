package damage

import (
	"slices"
	"strings"
	"sync/atomic"
)

// A crashPoint crashes a machine at one of the fsyncs of its salvages.
type crashPoint struct {
	// left is the number of fsyncs up to and including that one.
	left            atomic.Int64
	unsyncedPercent int
}

func (c *crashPoint) reached() bool { return c.left.Load() <= 0 }

// during makes a call that may salvage the directory, and reports whether the machine has crashed meanwhile. It counts the
// fsyncs from the creation of the salvage's copy to the end of the salvage. c may be nil.
func (c *crashPoint) during(n *node, kill, call func()) bool {
	if c == nil || c.reached() {
		call()
		return false
	}
	var salvaging, crashed atomic.Bool
	var atSync func()
	atSync = func() {
		names, _ := n.disk.FS().List(dir) // without a directory there is no salvage
		copyExists := slices.ContainsFunc(names, func(name string) bool { return strings.HasPrefix(name, "salvage.") })
		// The fsync that follows the removal of the copy counts too.
		counts := salvaging.Swap(copyExists) || copyExists
		if !counts || c.left.Add(-1) != 0 {
			n.disk.AtSync(1, atSync)
			return
		}
		n.host.logger.Info("host: the machine crashes", "node", n.id)
		crashed.Store(true)
		n.net.Crash()
		n.disk.Crash(c.unsyncedPercent)
		kill()
	}
	n.disk.AtSync(1, atSync)
	call()
	n.disk.AtSync(0, nil)
	return crashed.Load()
}
