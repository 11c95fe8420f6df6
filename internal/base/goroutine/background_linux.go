package goroutine

import "syscall"

// backgroundNice is the nice value of a background thread, which gets about a tenth of the CPU time
// of an equally busy normal thread.
const backgroundNice = 10

// yieldThread lowers the priority of the calling thread. A failure is ignored, because it only
// costs other threads some CPU time.
func yieldThread() {
	_ = syscall.Setpriority(syscall.PRIO_PROCESS, syscall.Gettid(), backgroundNice)
}

func onMainThread() bool { return syscall.Gettid() == syscall.Getpid() }
