package bench

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// pacerWaitMin is a Pacer's minimum wait. Records due within that interval are sent together; each
// one's latency still counts from its own due time.
const pacerWaitMin = 50 * time.Microsecond

// Pacer schedules the operations of an open-loop load at a fixed rate, whether or not the system
// keeps up. It waits on a timerfd through the network poller, because a Go timer can fire a
// millisecond late on an idle machine, which would mask the latencies being measured.
type Pacer struct {
	timer *os.File
	start time.Time
	rate  float64
	n     int64
}

// NewPacer returns a pacer whose first operation is due when Wait is first called.
// rate is in operations per second.
func NewPacer(rate int) (*Pacer, error) {
	fd, err := unix.TimerfdCreate(unix.CLOCK_MONOTONIC, unix.TFD_CLOEXEC|unix.TFD_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("timerfd_create", err)
	}
	return &Pacer{
		timer: os.NewFile(uintptr(fd), "timerfd"),
		rate:  float64(rate),
	}, nil
}

// Wait blocks until the next operation is due and returns its due time. It returns immediately if
// the operation is overdue.
func (p *Pacer) Wait() (due time.Time, err error) {
	if p.n == 0 {
		p.start = time.Now()
	}
	due = p.start.Add(time.Duration(float64(p.n) / p.rate * float64(time.Second)))
	p.n++
	wait := time.Until(due)
	if wait <= 0 {
		return due, nil
	}
	spec := unix.ItimerSpec{Value: unix.NsecToTimespec(max(wait, pacerWaitMin).Nanoseconds())}
	raw, err := p.timer.SyscallConn()
	if err != nil {
		return due, err
	}
	var setErr error
	if err := raw.Control(func(fd uintptr) { setErr = unix.TimerfdSettime(int(fd), 0, &spec, nil) }); err != nil {
		return due, err
	}
	if setErr != nil {
		return due, os.NewSyscallError("timerfd_settime", setErr)
	}
	var expirations [8]byte
	_, err = p.timer.Read(expirations[:])
	return due, err
}

// Close releases the timer.
func (p *Pacer) Close() error { return p.timer.Close() }
