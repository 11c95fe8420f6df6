package goroutine

import "runtime"

// InBackground runs f on a thread of its own, which where processors are short leaves
// them to the others, and returns what f returns. It is for what keeps one busy for
// minutes beside calls that are waited for.
func InBackground(f func() error) (err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if onMainThread() {
			// That one never ends, and its priority is shown as the process's. While it is held, another is taken.
			defer runtime.UnlockOSThread()
			err = InBackground(f)
			return
		}
		// Never unlocked: the thread ends with the goroutine, as its priority cannot be raised again.
		yieldThread()
		err = f()
	}()
	<-done
	return err
}
