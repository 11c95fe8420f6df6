package goroutine

import "runtime"

// InBackground runs f on a dedicated low-priority thread and returns its error. Use it for work
// that is CPU-bound for minutes and must not delay foreground calls.
func InBackground(f func() error) (err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread()
		if onMainThread() {
			// The main thread never exits, and its priority is reported as the process's. Keep it
			// locked so that the nested call gets another thread.
			defer runtime.UnlockOSThread()
			err = InBackground(f)
			return
		}
		// Never unlock: the thread's priority cannot be raised again, so it must exit with the
		// goroutine.
		yieldThread()
		err = f()
	}()
	<-done
	return err
}
