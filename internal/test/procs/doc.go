// Package procs runs parts of a test in child processes, which, unlike goroutines, can be killed
// and suspended.
//
// A child re-executes the test binary. TestMain registers the child functions:
//
//	func TestMain(m *testing.M) {
//		procs.Main(map[string]func(*procs.Child) error{"node": runNode}) // a child exits here
//		goleak.VerifyTestMain(m)
//	}
//
// The child writes a line when it is ready, and more as it runs. The test can read those lines,
// write lines to the child, and kill, stop and resume it:
//
//	p := procs.Start(t, "node", "1", dir)
//	ready, err := p.Line(ctx)
//	p.Kill()
//
// A child exits when its stdin is closed, so it never outlives the test process. StartTest instead
// runs a test function as the child, with a timeout. Every child is killed and reaped when its test
// ends.
package procs
