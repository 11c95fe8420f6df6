package eventloop

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

var (
	errClosed         = errors.New("closed")
	errNotCoordinator = errors.New("not coordinator")
	errUnavailable    = errors.New("unavailable")
	errDisk           = errors.New("disk")
)

// disk is the storage of the test's state machines. A state machine is a list of words.
type disk struct {
	mu       sync.Mutex
	words    []string
	opened   int
	failures int // calls of Options.Failed
	// landed makes the failing commit of the word "bad" be stored anyway.
	landed bool
	// hold, if not nil, blocks each commit after it calls placed.
	hold chan struct{}
	due  time.Time
}

func (d *disk) has() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.words)
}

type wordMachine struct {
	*disk
	words []string // in-memory copy of the disk's words
}

type wordCycle struct {
	*wordMachine
	added []string
}

func (cy *wordCycle) Written() int { return len(cy.added) }
func (cy *wordCycle) Full() bool   { return len(cy.added) >= 3 }

func (cy *wordCycle) add(word string) int {
	cy.added = append(cy.added, word)
	cy.words = append(cy.words, word)
	return len(cy.words)
}

func (p *wordMachine) Begin() *wordCycle {
	cy := &wordCycle{wordMachine: p}
	if !p.due.IsZero() && !time.Now().Before(p.due) {
		p.due = time.Time{}
		cy.add("due")
	}
	return cy
}

func (p *wordMachine) Commit(ctx context.Context, cy *wordCycle, placed func()) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	bad := slices.Contains(cy.added, "bad")
	if !bad || p.landed {
		p.disk.words = append(p.disk.words, cy.added...)
	}
	if bad {
		return errDisk
	}
	if slices.Contains(cy.added, "moved") {
		return ErrLeaderChange
	}
	placed()
	if p.hold != nil {
		select {
		case <-p.hold:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (p *wordMachine) Due() time.Time        { return p.due }
func (p *wordMachine) Wake() <-chan struct{} { return nil }
func (p *wordMachine) Empty() bool           { return len(p.words) == 0 }
func (p *wordMachine) Close()                {}

func open(t *testing.T, d *disk) *Runtime[*wordCycle] {
	l := New(Options[*wordCycle]{Topic: "words", Label: "test", Clock: base.SystemClock{}, Now: time.Now,
		Open: func(_ context.Context, number int32, _ time.Time) (StateMachine[*wordCycle], error) {
			d.mu.Lock()
			defer d.mu.Unlock()
			if d.opened++; number == 1 {
				return nil, fmt.Errorf("partition 1: %w", errNotCoordinator)
			}
			return &wordMachine{disk: d, words: slices.Clone(d.words)}, nil
		},
		Closed: errClosed, NotCoordinator: errNotCoordinator, Unavailable: errUnavailable, Failed: func(int32, error) {
			d.mu.Lock()
			defer d.mu.Unlock()
			d.failures++
		}})
	t.Cleanup(l.Close)
	return l
}

func add(ctx context.Context, l *Runtime[*wordCycle], word string) (int, error) {
	n, _, err := Submit(ctx, l, 0, func(cy *wordCycle) (int, error) { return cy.add(word), nil })
	return n, err
}

func TestRequestsShareACommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{hold: make(chan struct{})}
		l := open(t, d)
		var wg sync.WaitGroup
		for i := range 4 {
			wg.Go(func() {
				_, err := add(t.Context(), l, fmt.Sprint(i))
				require.NoError(t, err)
			})
			synctest.Wait()
		}
		d.hold <- struct{}{} // the first
		d.hold <- struct{}{} // the others
		wg.Wait()
		require.Equal(t, []string{"0", "1", "2", "3"}, d.has())
	})
}

func TestSubmitPlacedReturnsBeforeDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{hold: make(chan struct{})}
		l := open(t, d)
		n, wrote, err := SubmitPlaced(t.Context(), l, 0, func(cy *wordCycle) (int, error) { return cy.add("a"), nil })
		require.NoError(t, err)
		require.True(t, wrote)
		require.Equal(t, 1, n)
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, err := add(t.Context(), l, "b")
			require.NoError(t, err)
		}()
		synctest.Wait()
		select {
		case <-done:
			t.Error("it was answered before it was durable")
		default:
		}
		d.hold <- struct{}{}
		d.hold <- struct{}{}
		<-done
	})
}

func TestLeaderChangeIsNotReportedAsFailure(t *testing.T) {
	for word, want := range map[string]int{"bad": 1, "moved": 0} {
		synctest.Test(t, func(t *testing.T) {
			d := new(disk)
			_, err := add(t.Context(), open(t, d), word)
			require.ErrorIs(t, err, errUnavailable)
			synctest.Wait()
			require.Equal(t, want, d.failures, word)
		})
	}
}

// A failed commit fails only the requests that wrote to it. Other requests are rerun against the
// reloaded state.
func TestFailedCommit(t *testing.T) {
	for _, landed := range []bool{false, true} {
		t.Run(fmt.Sprintf("landed=%v", landed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := &disk{hold: make(chan struct{}), landed: landed}
				l := open(t, d)
				var wg sync.WaitGroup
				wg.Go(func() { _, _ = add(t.Context(), l, "a") })
				synctest.Wait()
				wg.Go(func() {
					_, err := add(t.Context(), l, "bad")
					require.ErrorIs(t, err, errUnavailable)
					require.ErrorIs(t, err, errDisk)
					require.ErrorContains(t, err, "partition 0 of words")
				})
				synctest.Wait()
				wg.Go(func() {
					n, wrote, err := Submit(t.Context(), l, 0, func(cy *wordCycle) (int, error) { return len(cy.words), nil })
					require.NoError(t, err)
					require.False(t, wrote)
					require.Equal(t, map[bool]int{false: 1, true: 2}[landed], n)
				})
				synctest.Wait()
				close(d.hold)
				wg.Wait()
				require.Equal(t, 2, d.opened)
			})
		})
	}
}

func TestSubmitReturnsRejectionUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, &disk{})
		_, _, err := Submit(t.Context(), l, 0, func(*wordCycle) (int, error) { return 1, errDisk })
		require.Equal(t, errDisk, err)
	})
}

// An empty state machine is closed, and reopened on the next request.
func TestEmptyStateMachineHasNoGoroutine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{}
		l := open(t, d)
		for n := range 3 {
			require.NoError(t, l.Load(t.Context(), 0))
			synctest.Wait()
			require.Empty(t, l.loops)
			_, _, err := Submit(t.Context(), l, 0, func(cy *wordCycle) (int, error) { return 0, nil })
			require.NoError(t, err)
			synctest.Wait()
			require.Equal(t, 2*(n+1), d.opened)
		}
		_, err := add(t.Context(), l, "a")
		require.NoError(t, err)
		synctest.Wait()
		require.Len(t, l.loops, 1)
	})
}

func TestDueWorkRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{words: []string{"a"}, due: time.Now().Add(time.Hour)}
		l := open(t, d)
		require.NoError(t, l.Load(t.Context(), 0))
		time.Sleep(time.Hour - time.Nanosecond)
		synctest.Wait()
		require.Equal(t, []string{"a"}, d.has())
		time.Sleep(time.Nanosecond)
		synctest.Wait()
		require.Equal(t, []string{"a", "due"}, d.has())
	})
}

func TestUnloadAndClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{hold: make(chan struct{}), words: []string{"a"}}
		l := open(t, d)
		require.ErrorIs(t, l.Load(t.Context(), 1), errNotCoordinator)
		for _, row := range []struct {
			end  func()
			want error
		}{{func() { l.Unload(0) }, errNotCoordinator}, {l.Close, errClosed}} {
			done := make(chan struct{})
			go func() {
				defer close(done)
				_, err := add(t.Context(), l, "b")
				require.ErrorIs(t, err, row.want)
			}()
			synctest.Wait()
			row.end()
			<-done
			require.Empty(t, l.loops)
		}
		l.Close()
		require.ErrorIs(t, l.Load(t.Context(), 0), errClosed)
		_, err := add(t.Context(), l, "b")
		require.ErrorIs(t, err, errClosed)
	})
}

func TestCanceledRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{hold: make(chan struct{}), words: []string{"a"}}
		l := open(t, d)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() {
			defer close(done)
			_, err := add(ctx, l, "b")
			require.ErrorIs(t, err, context.Canceled)
		}()
		synctest.Wait()
		cancel()
		<-done
		_, err := add(ctx, l, "c")
		require.ErrorIs(t, err, context.Canceled)
		close(d.hold)
		n, err := add(t.Context(), l, "d")
		require.NoError(t, err)
		require.Equal(t, 3, n)
	})
}

func TestPartitionFor(t *testing.T) {
	// Java's String.hashCode: "Aa" and "BB" hash to 2112, and "polygenelubricants" to the minimum
	// int.
	for id, want := range map[string]int32{"": 0, "a": 97 % 50, "Aa": 2112 % 50, "BB": 2112 % 50, "polygenelubricants": 0, "\U0001F600": 1772899 % 50} {
		require.Equal(t, want, PartitionFor(id, 50), "%q", id)
	}
}
