//go:build race

package multiraft

import "time"

// testTick is longer under the race detector; otherwise several clusters on two processors would
// hold endless elections.
const testTick = 40 * time.Millisecond
