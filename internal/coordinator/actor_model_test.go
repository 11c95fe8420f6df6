package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/base"
)

// actorBase is the state common to all actors. An actor is a process that may be a member.
type actorBase struct {
	name, instance string
	busy           bool // a request is in flight
	gone           bool // stopped; its responses are ignored
}

func (a *actorBase) self() *actorBase { return a }

// actorModel is the common part of the group models whose members send requests on their own
// goroutines, since some requests wait for other members. It runs in a synctest bubble.
type actorModel[A interface {
	comparable
	self() *actorBase
}] struct {
	*world
	step    func(*rapid.T, A)                // performs an actor's next step
	refused func(require.TestingT, A, error) // handles an error as a client does; called with mu held

	mu      sync.Mutex // guards the actors
	wg      sync.WaitGroup
	actors  []A
	next    int // counter for unique values
	ids     int
	pauses  int
	offsets map[base.TopicPartition]int64 // committed offsets
}

// open starts the coordinator; close stops it.
func (m *actorModel[A]) open(t *rapid.T, rebalanceDelay time.Duration) {
	m.offsets = map[base.TopicPartition]int64{}
	m.world = newWorld(t, func(o *Options) {
		o.OffsetsRetention, o.GroupMaxSize = -1, 6
		o.Classic.InitialRebalanceDelay = rebalanceDelay
		o.NewMemberID = func() string { m.ids++; return fmt.Sprint(m.ids) }
	})
}

func (m *actorModel[A]) close(t *rapid.T) {
	m.world.close(t)
	m.wg.Wait()
}

func (m *actorModel[A]) pick(t *rapid.T) A {
	if len(m.actors) == 0 {
		t.Skip("nobody there")
	}
	return rapid.SampledFrom(m.actors).Draw(t, "actor")
}

// pause advances time. The lock orders earlier reads before the writes of responses that arrive
// meanwhile; sleeping alone does not.
func (m *actorModel[A]) pause(d time.Duration) {
	m.mu.Lock()
	m.pauses++
	m.mu.Unlock()
	time.Sleep(d)
	synctest.Wait()
}

func (m *actorModel[A]) advance(t *rapid.T) {
	m.pause(time.Duration(rapid.IntRange(1, 15).Draw(t, "s")) * time.Second)
}

func (m *actorModel[A]) remove(a A) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.removeLocked(a)
}

func (m *actorModel[A]) removeLocked(a A) {
	a.self().gone = true
	m.actors = slices.DeleteFunc(m.actors, func(o A) bool { return o == a })
}

func (m *actorModel[A]) crash(t *rapid.T) { m.remove(m.pick(t)) }

// async runs a request that may block, and then handles its result.
func (m *actorModel[A]) async(t *rapid.T, a A, request func() error) {
	a.self().busy = true
	m.wg.Go(func() {
		err := request()
		m.mu.Lock()
		defer m.mu.Unlock()
		a.self().busy = false
		if err != nil && !a.self().gone {
			m.refused(t, a, err)
		}
	})
	synctest.Wait()
}

func (m *actorModel[A]) all(t *rapid.T) {
	for _, a := range slices.Clone(m.actors) {
		m.step(t, a)
	}
}

func (m *actorModel[A]) failure(t *rapid.T) {
	m.log.failNext(rapid.Bool().Draw(t, "landed"))
}

func (m *actorModel[A]) takeover(*rapid.T) { m.c.Unload(0) }

// tryInside is like inside but tolerates a pending injected log failure.
func (m *actorModel[A]) tryInside(t *rapid.T, fn func(t require.TestingT, s *state)) bool {
	if _, err := m.c.ListGroups(context.Background(), ListFilter{}); err != nil {
		require.ErrorIs(t, err, ErrNotAvailable)
		return false
	}
	m.inside(t, fn)
	return true
}

// landed reports whether a commit with an unknown outcome was stored.
func (m *actorModel[A]) landed(t *rapid.T, k base.TopicPartition, offset int64) bool {
	got, err := m.c.FetchOffsets(context.Background(), FetchRequest{Group: "g", Partitions: []TopicPartitions{{Topic: k.Topic, Partitions: []int32{k.Partition}}}})
	require.NoError(t, err)
	return int64(got[0].Offset) == offset
}

// checkState verifies that the state is valid and matches a replay.
func (m *actorModel[A]) checkState(t *rapid.T) {
	synctest.Wait()
	if !m.tryInside(t, func(t require.TestingT, s *state) { s.valid(t) }) {
		require.True(t, m.tryInside(t, func(t require.TestingT, s *state) { s.valid(t) }), "a second failure")
	}
	var live string
	m.inside(t, func(_ require.TestingT, s *state) { live = s.dump() })
	require.Equal(t, m.replayed(t), live)
}

// checkOffsets verifies that exactly the committed offsets are stored.
func (m *actorModel[A]) checkOffsets(t *rapid.T) {
	got, err := m.c.FetchOffsets(context.Background(), FetchRequest{Group: "g"})
	require.NoError(t, err)
	offsets := map[base.TopicPartition]int64{}
	for _, o := range got {
		offsets[base.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = int64(o.Offset)
	}
	require.Equal(t, m.offsets, offsets)
}

// settle runs all live actors until nothing changes, and returns the group's description. It
// removes actors that would prevent convergence.
func (m *actorModel[A]) settle(t *rapid.T, check func(*rapid.T)) GroupDescription {
	m.log.mu.Lock()
	m.log.fail = nil
	m.log.mu.Unlock()
	all := slices.Clone(m.actors)
	for i, a := range all {
		// Two processes with one instance id fence each other forever, so keep only the last.
		name := a.self().instance
		again := func(b A) bool { return b.self().instance == name }
		if name != "" && slices.ContainsFunc(all[i+1:], again) {
			m.remove(a)
		}
	}
	for len(m.actors) > 6 {
		m.remove(m.actors[0])
	}
	for range 40 {
		m.pause(3 * time.Second)
		m.all(t)
		check(t)
	}
	d, err := m.c.DescribeGroup(context.Background(), "g")
	if len(m.actors) == 0 {
		require.True(t, errors.Is(err, ErrGroupNotFound) || d.State == StateEmpty)
		return d
	}
	require.NoError(t, err)
	require.Equal(t, StateStable, d.State)
	require.Len(t, d.Members, len(m.actors))
	m.world.checkCompacted(t)
	return d
}
