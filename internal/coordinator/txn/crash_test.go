package txn

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// If the node crashes at any write, the client's retry succeeds and its transaction has the same
// outcome in all partitions.
func TestCrashAtEachStep(t *testing.T) {
	for _, tv2 := range []bool{false, true} {
		for _, separate := range []bool{false, true} {
			for _, f := range []fault{faultLost, faultUncertain, faultHalf} {
				if f == faultHalf && !separate {
					continue
				}
				for _, commit := range []bool{true, false} {
					for at, more := 1, true; more; at++ {
						more = false // unless the run reaches this write
						t.Run(fmt.Sprintf("tv2=%v separate=%v fault=%d commit=%v write %d", tv2, separate, f, commit, at), func(t *testing.T) {
							synctest.Test(t, func(t *testing.T) { more = crashAt(t, tv2, separate, f, commit, at) })
						})
					}
				}
			}
		}
	}
}

// crashAt reports whether the run reached write number at.
func crashAt(t *testing.T, tv2, separate bool, f fault, commit bool, at int) (crashed bool) {
	w := newWorld(t, nil)
	w.separate = separate
	w.fail = func(step int) fault {
		switch {
		case step < at:
			return faultNone
		case step == at:
			crashed = true
			return f
		}
		return faultLost // the process has crashed
	}
	// again retries until it gets a response, as clients do.
	again := func(ask func() error) error {
		for tries := 0; ; tries++ {
			require.Less(t, tries, 1000, "it does not end")
			err := ask()
			switch code(err) {
			case "COORDINATOR_NOT_AVAILABLE":
				w.mu.Lock()
				w.fail = nil
				w.mu.Unlock()
				w.restart()
			case "CONCURRENT_TRANSACTIONS":
				time.Sleep(20 * time.Millisecond)
				if w.crashed() {
					w.restart()
				}
			default:
				return err
			}
		}
	}
	var p Producer
	require.NoError(t, again(func() (err error) {
		p, err = w.c.InitProducerID(t.Context(), InitRequest{TransactionalID: "id", Timeout: time.Minute})
		return err
	}))
	all := tps("t", 4)
	for _, tp := range all {
		require.NoError(t, again(func() error {
			return w.c.AddPartitions(t.Context(), AddRequest{TransactionalID: "id", Producer: p, TV2: tv2, Partitions: []base.TopicPartition{tp}})
		}))
	}
	var then Producer
	require.NoError(t, again(func() (err error) {
		then, err = w.c.End(t.Context(), EndRequest{TransactionalID: "id", Producer: p, Commit: commit, TV2: tv2})
		return err
	}))
	require.Equal(t, Producer{p.ID, p.Epoch + version(tv2)/2}, then)
	require.NoError(t, again(func() error { // waits for separately written markers
		return w.c.AddPartitions(t.Context(), AddRequest{TransactionalID: "id", Producer: then, TV2: tv2, Partitions: all})
	}))
	want := fmt.Sprintf("%s %d/%d", map[bool]string{true: "commit", false: "abort"}[commit], then.ID, then.Epoch)
	for _, tp := range all {
		require.Contains(t, w.marks(tp), want)
		require.NotContains(t, w.marks(tp), map[bool]string{true: "abort", false: "commit"}[commit])
	}
	require.Equal(t, fmt.Sprintf("Ongoing %d/%d", then.ID, then.Epoch), w.show("id"))
	return crashed
}

// crashed reports whether a write has failed since the last restart, and lets later writes succeed.
func (s *store) crashed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.fail == nil || s.fail(s.steps) == faultNone {
		return false
	}
	s.fail = nil
	return true
}
