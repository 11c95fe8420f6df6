package dialed

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// rollBack undoes the effects of lose with a snapshot of the running server. Before any client has reconnected, the
// topic "in" gets a number of other records.
func (s *site) rollBack(others int, lose func()) {
	snapshot := s.disk.Save()
	lose()
	s.crash()
	s.net.Isolate("server")
	s.disk.Restore(snapshot)
	s.start()
	fixture.ProduceEach(s.t, s.log, "in", 0, make([]string, others)...)
	s.net.Heal()
}

func TestRollbackStopsAConsumer(t *testing.T) {
	for others := range 3 {
		t.Run(fmt.Sprint(others), func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
				c := fixture.NewConsumer(t, s.dial("a"), leat.Assign("in"))
				s.rollBack(others, func() {
					fixture.Produce(t, s.log, "in", 0, "lost")
					poll(t, c)
				})
				require.ErrorIs(t, fixture.OnlyError(c.Poll(fixture.Context(t), 1)), leat.ErrForeignDirectory)
			})
		})
	}
}

func TestDenialPostponesTheCheckForARollback(t *testing.T) {
	for _, lost := range []bool{false, true} {
		var p permissions
		run(t, func(t *testing.T, s *site) {
			fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
			c := fixture.NewConsumer(t, s.dial("a"), leat.Assign("in"))
			consume := func() {
				fixture.Produce(t, s.log, "in", 0, "seen")
				poll(t, c)
			}
			consume()
			s.rollBack(2, func() {
				if lost {
					consume()
				}
				p.only("write topic in")
			})
			next := func() error { return fixture.OnlyError(c.Poll(fixture.Context(t), 1)) }
			err := next()
			require.ErrorIs(t, err, leat.ErrDenied)
			p.only("read topic in")
			await(t, "access", func() bool { err = next(); return !errors.Is(err, leat.ErrDenied) })
			if lost {
				require.ErrorIs(t, err, leat.ErrForeignDirectory)
			} else {
				require.NoError(t, err)
			}
		}, p.option())
	}
}

func TestRollbackCommitsNoOffsetOfALostRecord(t *testing.T) {
	for name, consume := range map[string]func(t *testing.T, l *leat.Log, handle func()) error{
		"Process": func(t *testing.T, l *leat.Log, handle func()) error {
			return l.Process(fixture.Context(t), "group", list("in"), func(*leat.Tx, leat.Record) error { handle(); return nil })
		},
		"Commit": func(t *testing.T, l *leat.Log, handle func()) error {
			g, err := l.JoinGroup(t.Context(), "group", list("in"))
			require.NoError(t, err)
			fixture.Collect(t, g, 1)
			handle()
			return g.CommitOffsets(t.Context(), map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "in"}: {Offset: 1}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				s.net.SlowAll(lan)
				fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
				l, err := leat.Dial(t.Context(), s.config("a"))
				require.NoError(t, err)
				defer l.Close() // its member cannot leave
				restored, ended := make(chan struct{}), make(chan error, 1)
				go func() { ended <- consume(t, l, func() { <-restored }) }()
				time.Sleep(5 * time.Second)
				s.rollBack(2, func() {
					fixture.Produce(t, s.log, "in", 0, "lost")
					time.Sleep(time.Second)
				})
				close(restored)
				assert.ErrorIs(t, <-ended, leat.ErrForeignDirectory)
				time.Sleep(time.Minute) // until its member has expired
				assert.Zero(t, fixture.Collect(t, fixture.JoinGroup(t, s.log, "group", list("in")), 1)[0].Offset)
			})
		})
	}
}

func TestCompactionIsNoRollback(t *testing.T) {
	for _, replaced := range list("a", "b", "ab", "c") {
		run(t, func(t *testing.T, s *site) {
			topic := fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{CleanupPolicy: leat.Compact})
			put := func(keys string) {
				require.NoError(t, s.log.Update(t.Context(), func(tx *leat.Tx) error {
					for _, key := range []byte(keys) {
						require.NoError(t, tx.Produce(leat.Record{Topic: "in", Key: []byte{key}}))
					}
					return nil
				}))
			}
			put("ab")
			c := fixture.NewConsumer(t, s.dial("a"), leat.Assign("in"))
			require.NoError(t, fixture.OnlyError(c.Poll(t.Context(), 2)))
			s.net.Isolate("server")
			time.Sleep(20 * time.Second)
			put(replaced)
			require.NoError(t, fixture.OnlyError(topic.Compact(t.Context())))
			s.net.Heal()
			require.Contains(t, poll(t, c)[0], "0:2=")
		})
	}
}

func TestLaterConsumerReadsBelowALogStartThatWasRolledBack(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		l := s.dial("a")
		s.rollBack(2, func() {
			fixture.Produce(t, s.log, "in", 0, "lost")
			p := fixture.Partition(t, l, "in", 0)
			require.NoError(t, p.DeleteRecords(t.Context(), 1))
			require.NoError(t, fixture.OnlyError(p.Info(t.Context())))
		})
		c := fixture.NewConsumer(t, l, leat.Assign("in"), leat.WithResetPolicy(leat.ResetEarliest))
		require.Contains(t, poll(t, c)[0], "0:0=")
	})
}

func TestOffsetsFollowARollback(t *testing.T) {
	for name, check := range map[string]func(*testing.T, *leat.Log, *leat.Topic){
		"Info": func(t *testing.T, l *leat.Log, _ *leat.Topic) {
			i, err := fixture.Partition(t, l, "in", 0).Info(t.Context())
			require.NoError(t, err)
			assert.Zero(t, i.LogStart)
			assert.EqualValues(t, 1, i.HighWatermark)
		},
		"PartitionInfos": func(t *testing.T, _ *leat.Log, topic *leat.Topic) {
			all, err := topic.PartitionInfos(t.Context())
			require.NoError(t, err)
			assert.Zero(t, all[0].LogStart)
			assert.EqualValues(t, 1, all[0].HighWatermark)
		},
		"Lag": func(t *testing.T, l *leat.Log, _ *leat.Topic) {
			c := fixture.NewConsumer(t, l, leat.Assign("in"))
			assert.EqualValues(t, 1, c.Lag()[leat.TopicPartition{Topic: "in"}])
		},
		"Lag from a committed offset": func(t *testing.T, l *leat.Log, _ *leat.Topic) {
			g := fixture.JoinGroup(t, l, "group", list("in"))
			fixture.Collect(t, g, 1)
			time.Sleep(time.Second)
			assert.Equal(t, map[leat.TopicPartition]int64{{Topic: "in"}: 0}, g.Lag())
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				l := s.dial("a")
				topic := fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
				require.NoError(t, s.log.SetGroupOffsets(t.Context(), "group", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "in"}: {}}))
				s.rollBack(1, func() {
					fixture.Produce(t, l, "in", 0, "a", "b", "c")
					p := fixture.Partition(t, l, "in", 0)
					require.NoError(t, p.DeleteRecords(t.Context(), 2))
					require.NoError(t, fixture.OnlyError(p.Info(t.Context())))
				})
				check(t, l, topic)
			})
		})
	}
}

func TestChangesStartAfterARollback(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		fixture.CreateTopic(t, s.log, "in", leat.TopicConfig{})
		l := s.dial("a")
		rows := openTable(t, l)
		write := func() {
			require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return increment(tx, rows, "k") }))
		}
		s.rollBack(0, func() {
			for range 5 {
				write()
			}
		})
		for c, err := range rows.Changes(fixture.Context(t), leat.KeyRange{}, leat.TablePosition{}) {
			require.NoError(t, err)
			if len(c.Record.Value) == 2 {
				break
			}
			time.Sleep(time.Second) // the feed reads meanwhile
			write()
		}
	})
}
