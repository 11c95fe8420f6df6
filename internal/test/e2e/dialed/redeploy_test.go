package dialed

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

func TestTTLRaisedDuringAnOutageExpiresNoRow(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.net.SlowAll(lan)
		ctx, l := t.Context(), s.dial("a")
		fixture.CreateTopic(t, l, "old", leat.TopicConfig{})
		rows := openTable(t, l)
		update := func() error { return l.Update(ctx, func(tx *leat.Tx) error { return increment(tx, rows, "k") }) }
		require.NoError(t, l.AlterTopic(ctx, "rows", func(c *leat.TopicConfig) { c.RowTTL = 20 * time.Second }))
		require.NoError(t, update())

		s.net.Isolate("server")
		require.NoError(t, s.log.AlterTopic(ctx, "rows", func(c *leat.TopicConfig) { c.RowTTL = time.Hour }))
		require.NoError(t, s.log.DeleteTopic(ctx, "old")) // delays the metadata by a round trip
		time.Sleep(22 * time.Second)
		s.net.Heal()
		updated := make(chan error, 1)
		go func() { updated <- update() }()
		assert.NotZero(t, count(t, rows, "k"))
		require.NoError(t, <-updated)
		assert.Equal(t, 2, count(t, rows, "k"))
	})
}

func TestOutageMakesNoDeadLetter(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		ctx, l := t.Context(), s.dial("a")
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		fixture.Produce(t, l, "in", 0, "valid")
		rows, stopped := openTable(t, l), make(chan struct{})
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			assert.ErrorIs(t, l.Process(ctx, "process", list("in"), func(tx *leat.Tx, _ leat.Record) error {
				<-stopped
				if _, _, err := rows.Get(ctx, []byte("setting")); err != nil {
					return err
				}
				return increment(tx, rows, "k")
			}, leat.WithDeadLetters("")), context.Canceled)
		})
		time.Sleep(5 * time.Second)
		s.stop()
		close(stopped)
		time.Sleep(35 * time.Second)
		s.start()
		await(t, "the record", func() bool { return count(t, rows, "k") == 1 })
	})
}

func TestOtherDataStopsAnIdleWorker(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		l, ended := s.dial("a"), make(chan error, 1)
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		go func() {
			ended <- l.Work(ctx, "work", list("in"), func(context.Context, *leat.Job) error { return nil })
		}()
		time.Sleep(5 * time.Second)
		s.stop()
		s.disk = faultdisk.New(testenv.Seed())
		s.start()
		assert.ErrorIs(t, <-ended, leat.ErrForeignDirectory)
		assert.NoError(t, ctx.Err())
	})
}

func TestOlderCopyOfTheDirectoryIsOtherData(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		l := s.dial("a")
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
		s.stop()
		older := s.disk.Save()
		s.start()
		fixture.Produce(t, l, "in", 0, "lost")
		s.stop()
		s.disk.Restore(older)
		s.start()
		require.ErrorIs(t, fixture.OnlyError(l.Topics(t.Context())), leat.ErrForeignDirectory)
	})
}

func TestGroupMemberWaitsForItsServer(t *testing.T) {
	for name, outage := range map[string][2]func(*site){
		"stopped":     {(*site).stop, (*site).start},
		"unreachable": {func(s *site) { s.net.Isolate("server") }, func(s *site) { s.net.Heal() }},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
				fixture.Produce(t, s.log, "in", 0, "before")
				g := fixture.JoinGroup(t, s.dial("a"), "group", list("in"))
				g.Mark(fixture.Collect(t, g, 1)...)
				time.Sleep(time.Second / 2)
				outage[0](s)
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				defer cancel()
				_, err := g.Poll(ctx, 1)
				assert.Error(t, ctx.Err(), "Poll has returned early: %v", err)
				outage[1](s)
				fixture.Produce(t, s.log, "in", 0, "after")
				assert.Equal(t, list("0:1=after"), fixture.Values(fixture.Collect(t, g, 1)))
			})
		})
	}
}

func TestSettingsOfTheCurrentServerApply(t *testing.T) {
	ctx, dir := fixture.Context(t), t.TempDir()
	server, err := leat.Open(ctx, leat.Config{Dir: dir, Socket: leat.UnixSocket(), AutoCreateTopics: true})
	require.NoError(t, err)
	l := dial(t, leat.DialConfig{Dir: dir})
	produce := func(topic string) error {
		return l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: topic}) })
	}
	tiered := leat.TopicConfig{RemoteStorage: true}
	assert.NoError(t, produce("first"))
	assert.ErrorContains(t, fixture.OnlyError(l.CreateTopic(ctx, "tiered", tiered)), "requires a bucket")
	assert.ErrorContains(t, l.AlterTopic(ctx, "first", func(c *leat.TopicConfig) { c.RemoteStorage = true }), "requires a bucket")
	require.NoError(t, server.Close())

	server, err = leat.Open(ctx, leat.Config{Dir: dir, Socket: leat.UnixSocket(), Remote: &leat.RemoteConfig{Bucket: leattest.NewBucket()}})
	require.NoError(t, err)
	assert.ErrorIs(t, produce("second"), leat.ErrUnknownTopic)
	assert.NoError(t, fixture.OnlyError(l.CreateTopic(ctx, "tiered", tiered)))
	require.NoError(t, server.Close())
}

func TestReadOnlyServerHasTheSameData(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		var logs []*leat.Log
		for _, s.readOnly = range list(true, false, true, false) {
			s.stop()
			s.start()
			logs = append(logs, s.dial("a"))
			for _, l := range logs {
				assert.NoError(t, fixture.OnlyError(l.Topics(t.Context())))
			}
		}
	})
}

func TestDialReportsAFailedStore(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.disk.FailSync()
		require.Error(t, fixture.OnlyError(s.log.CreateTopic(t.Context(), "in", leat.TopicConfig{})))
		assert.ErrorIs(t, fixture.OnlyError(leat.Dial(t.Context(), s.config("a"))), leat.ErrStorageFailed)
		s.crash()
		s.disk.Repair()
		s.start()
	})
}
