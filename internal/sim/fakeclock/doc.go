// Package fakeclock has the implementations of base.Clock for tests. They differ in what moves the
// time and what fires the timers:
//
//	         time                    timers
//	Manual   set by the test         fire when the test advances the time
//	Stopped  set by the test         the system's
//	Shifted  the system's, shifted   the system's
//	Instant  advanced by its timers  fire at once
//
// All are safe for concurrent use, and their zero values are ready to use. Only Running starts a
// goroutine, which ends with the test.
//
// A test in a synctest bubble needs none of them, unless it must skip more time than its goroutines
// can sleep through, or step the wall clock.
package fakeclock
