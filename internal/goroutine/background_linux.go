package goroutine

import "syscall"

// backgroundNice is added to the thread's nice value: it gets about a tenth of the time
// of another that is as busy.
const backgroundNice = 10

// yieldThread lowers the priority of the calling thread. Where that is not allowed it
// stays what it is, which costs others some time.
func yieldThread() {
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, syscall.Gettid(), backgroundNice)
}

func onMainThread() bool { return syscall.Gettid() == syscall.Getpid() }
