package streams

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
)

var mirrorConfig = mirror.Config{Name: "copy", Topics: map[string]string{topicName: topicName}, Logger: discard}

// startMirror copies the streams of s to another Log until the test ends.
func startMirror(s *site, to *leat.Log) *mirror.Mirror {
	m, err := mirror.New(mirror.Local(s.log), mirror.Local(to), mirrorConfig)
	require.NoError(s, err)
	done := make(chan struct{})
	s.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		_ = m.Run(s.ctx) // Flush reports its errors
	}()
	return m
}

func TestMirrorCopiesStreamsAndTheirDeletions(t *testing.T) {
	standalone(t, fourPartitions, func(source *site) {
		target := newSite(source.T, leattest.New(source.T, quiet), leat.TopicConfig{Partitions: 7})
		source.append("ann", 0, "a", "b")
		source.append("bob", 0, "c")
		m := startMirror(source, target.log)
		require.NoError(source, m.Flush(source.ctx))
		target.requireStream("ann", 0, element{1, "a"}, element{2, "b"})

		elements := target.follow("ann", 2)
		source.delete("ann")
		source.append("ann", 3, "d")
		require.NoError(source, m.Flush(source.ctx))
		require.Equal(source, []element{{3, ""}, {4, "d"}}, receive(elements))
		require.Equal(source, 2, storedEvents(source.T, target.log))
		target.append("bob", 1, "after a failover")
	})
}

func TestMirrorCreatesATopicWithStreams(t *testing.T) {
	standalone(t, fourPartitions, func(source *site) {
		l := leattest.New(source.T, quiet)
		source.append("ann", 0, "a")
		require.NoError(source, startMirror(source, l).Flush(source.ctx))
		newSite(source.T, l, leat.TopicConfig{}).requireStream("ann", 0, element{1, "a"})
	})
}

func TestMirrorReplacesNoEventOfItsTarget(t *testing.T) {
	standalone(t, onePartition, func(source *site) {
		target := newSite(source.T, leattest.New(source.T, quiet), onePartition)
		target.append("ann", 0, "same", "own")
		source.append("ann", 0, "same")
		m := startMirror(source, target.log)
		require.NoError(source, m.Flush(source.ctx))

		source.append("ann", 1, "other")
		ctx, cancel := context.WithTimeout(source.ctx, time.Minute)
		defer cancel()
		require.ErrorIs(source, m.Flush(ctx), kerr.PolicyViolation)
		target.requireStream("ann", 0, element{1, "same"}, element{2, "own"})
	})
}

// mirrorOnce copies what the source has, for at most a minute, and stops.
func mirrorOnce(from, to *site, cfg mirror.Config) error {
	m, err := mirror.New(mirror.Local(from.log), mirror.Local(to.log), cfg)
	require.NoError(from, err)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(from.ctx, time.Minute)
	defer cancel()
	running.Go(func() { _ = m.Run(ctx) }) // Flush reports its errors
	return m.Flush(ctx)
}

func withTarget(t *testing.T, test func(source, target *site)) {
	standalone(t, onePartition, func(source *site) {
		test(source, newSite(source.T, leattest.New(source.T, quiet), onePartition))
	})
}

// A reset leaves the mirror where a crash before its commit would.
func TestReadersOfAMirrorsTargetGetNoRepeats(t *testing.T) {
	withTarget(t, func(source, target *site) {
		a, err := concatenate(target.ctx, target.streams, 1)
		require.NoError(source, err)
		source.append("ann", 0, "a")
		source.delete("ann")
		source.append("ann", 2, "b")
		source.delete("ann")
		source.append("ann", 4, "c", "d")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		require.Len(source, target.process(), 6)

		start := map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: topicName}: {}}
		require.NoError(source, source.log.SetGroupOffsets(source.ctx, "leat-mirror.copy", start))
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		source.append("ann", 6, "e")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		require.Equal(source, []element{{7, "e"}}, target.process())
		requireRows(source.T, map[string]string{"ann": "c;d;e;"}, a)
		target.requireStream("ann", 0, element{4, ""}, element{5, "c"}, element{6, "d"}, element{7, "e"})

		next := newSite(source.T, leattest.New(source.T, quiet), fourPartitions)
		require.NoError(source, mirrorOnce(target, next, mirrorConfig))
		require.Len(source, next.process(), 7)
		require.Empty(source, target.erase())
	})
}

func TestMirrorStopsAtADeletionOfItsTarget(t *testing.T) {
	withTarget(t, func(source, target *site) {
		source.append("ann", 0, "a")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		target.delete("ann")
		source.append("ann", 1, "b")
		require.ErrorContains(source, mirrorOnce(source, target, mirrorConfig), "events/0@1 cannot be copied: it does not continue")
		target.requireStream("ann", 0, element{2, ""})
	})
}

func TestMirrorLowersNoVersionOfItsTarget(t *testing.T) {
	withTarget(t, func(source, target *site) {
		source.append("ann", 0, "a")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		target.append("ann", 1, "b", "c")
		target.delete("ann")
		source.delete("ann")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		target.requireStream("ann", 0, element{4, ""})
	})
}

// restored returns a Log like a backup of the source from the time when the mirror had copied nothing.
func restored(source *site) *site {
	time.Sleep(time.Minute)
	return newSite(source.T, leattest.New(source.T, quiet), onePartition)
}

func TestMirrorStopsAtAReusedVersionOfADeletedEvent(t *testing.T) {
	withTarget(t, func(source, target *site) {
		source.append("ann", 0, "a", "b", "c")
		source.delete("ann")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		source = restored(source)
		source.append("ann", 0, "new")
		require.ErrorIs(source, mirrorOnce(source, target, mirrorConfig), kerr.PolicyViolation)
	})
}

func TestMirrorStopsAtAReusedVersionOfADeletion(t *testing.T) {
	withTarget(t, func(source, target *site) {
		source.append("ann", 0, "a", "b")
		source.delete("ann")
		source.append("ann", 3, "c")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		source = restored(source)
		source.append("ann", 0, "a")
		source.delete("ann")
		start := map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: topicName}: {Offset: 1}}
		require.NoError(source, source.log.SetGroupOffsets(source.ctx, "leat-mirror.copy", start))
		require.ErrorIs(source, mirrorOnce(source, target, mirrorConfig), kerr.PolicyViolation)

		target.delete("ann")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
	})
}

// The mirror needs several batches, and only the last one shows the conflict.
func TestDeleteRemovesAnEventThatAMirrorHasHidden(t *testing.T) {
	withTarget(t, func(source, target *site) {
		const n = 100
		require.NoError(source, target.log.AlterTopic(source.ctx, topicName, func(c *leat.TopicConfig) { c.MaxMessageBytes = 1024 }))
		source.appendMany("ann", n, "a")
		require.NoError(source, mirrorOnce(source, target, mirrorConfig))
		target.append("ann", n, "own")
		source.delete("ann")
		require.ErrorIs(source, mirrorOnce(source, target, mirrorConfig), kerr.PolicyViolation)
		target.delete("ann")
		require.Equal(source, 0, storedEvents(source.T, target.log))
	})
}

func TestMirrorWithMapCopiesNoStreams(t *testing.T) {
	withTarget(t, func(source, target *site) {
		source.append("ann", 0, "a", "private")
		cfg := mirrorConfig
		cfg.Map = func(r *leat.Record) (bool, error) { return string(r.Value) != "private", nil }
		require.ErrorContains(source, mirrorOnce(source, target, cfg), "without Map")
		target.requireStream("ann", 0)
	})
}
