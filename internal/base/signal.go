package base

// Signal sends on c without blocking. With a capacity of 1, c coalesces wakeups: one that is
// already pending stands for this one too.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
