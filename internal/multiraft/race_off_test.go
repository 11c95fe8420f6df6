//go:build !race

package multiraft

import "time"

const testTick = 10 * time.Millisecond
