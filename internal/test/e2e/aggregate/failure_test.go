package aggregate

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestFailedFoldStopsBeforeItsRecord(t *testing.T) {
	bug := errors.New("bug")
	for name, fail := range map[string]func() error{
		"error":  func() error { return bug },
		"outage": func() error { return leat.ErrUnavailable },
		"panic":  func() error { panic("bug") },
	} {
		t.Run(name, func(t *testing.T) {
			everywhere(t, func(s *site) {
				for i := range int64(20) {
					s.produce(eventOf("c", event{Units: i}))
				}
				faulty := func(k key, t *total, r record) error {
					if _ = foldOf(1)(k, t, r); r.Value.Units == 7 && k.Grain == "order" { // the record's last row
						return fail()
					}
					return nil
				}
				first, second := s.openWith(faulty, config{}), s.openWith(faulty, config{})
				var failed *leat.ProcessError
				require.ErrorAs(s, s.syncError(second), &failed)
				require.ErrorAs(s, s.syncError(first), &failed)
				require.ErrorContains(s, failed, fmt.Sprintf(`row "order,%d,0001-01-01T00:00:00Z"`, failed.Partition))
				require.Equal(s, total{7, 21}, s.storedRows()[all])

				time.Sleep(35 * time.Second) // both try again
				infos, err := s.log.Aggregates(s.ctx)
				require.NoError(s, err)
				text, _, _ := strings.Cut(failed.Error(), "\n")
				require.Equal(s, text, infos[0].Failure)
				require.Equal(s, 2, infos[0].Processes)
				require.ErrorIs(s, s.log.DeleteAggregate(s.ctx, "totals"), leat.ErrGroupNotEmpty)
				require.Equal(s, []int64{int64(failed.Partition), int64(failed.Offset)}, []int64{int64(infos[0].FailedPartition), int64(infos[0].FailedOffset)})
				require.GreaterOrEqual(s, infos[0].Lag, int64(13))
				require.Less(s, infos[0].Progress, 0.5)
				require.Len(s, s.log.Alerts(), 1)
				require.Contains(s, s.log.Alerts()[0], "aggregate totals.v1 has stopped: "+text)

				s.exact(s.open(config{}), 1)
				s.exact(first, 1)
				time.Sleep(time.Second) // the alerts follow a watch
				require.Empty(s, s.log.Alerts())
			})
		})
	}
}

func TestUnencodableRowIsFoundInLinearTime(t *testing.T) {
	const records, bad = 3000, 1234
	standalone(t, func(s *site) {
		all := make([]leat.Record, records)
		for i := range all {
			all[i] = eventOf("boiler", event{})
		}
		s.produce(all...)
		folds := 0
		a, err := leat.OpenAggregate(s.ctx, s.events, "sums", leat.StringCodec(), leat.JSONCodec[float64](), byCustomer,
			func(_ string, sum *float64, r record) error {
				folds++
				*sum++
				if r.Offset == bad {
					*sum = math.NaN()
				}
				return nil
			}, leat.AggregateConfig[string]{})
		require.NoError(s, err)
		_, err = a.Sync(s.ctx)
		var failed *leat.ProcessError
		require.ErrorAs(s, err, &failed)
		require.EqualValues(s, bad, failed.Offset)
		require.ErrorContains(s, err, `row "boiler"`)
		require.Less(s, folds, 5*records)
	})
}

func TestUndecodableRecordStopsUnlessSkipped(t *testing.T) {
	for _, value := range [][]byte{[]byte("{"), nil} {
		standalone(t, func(s *site) {
			s.add(2000) // enough to be decoded ahead
			s.produce(leat.Record{Topic: "events", Value: value})
			s.add(2000)
			a := s.open(config{Skip: func(*leat.DecodeError) bool { return false }})
			require.ErrorAs(s, s.syncError(a), new(*leat.DecodeError))
			require.Equal(s, int64(4000), s.count(s.open(config{Skip: func(*leat.DecodeError) bool { return true }})))
			infos, err := s.log.Aggregates(s.ctx)
			require.NoError(s, err)
			require.Equal(s, []leat.AggregateInfo{{Name: "totals", Version: 1, Source: "events", Processes: 2, Progress: 1, Skipped: 1,
				FailedPartition: -1, FailedOffset: -1}}, infos)
		})
	}
}

func TestFailingVersionIsNotDeleted(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(5)
		s.exact(s.open(config{}), 1)
		two := s.openWith(func(key, *total, record) error { return errors.New("bug") }, config{Version: 2})
		require.Error(s, s.syncError(two))
		id := fixture.Topic(s, s.log, "totals.v2").ID()
		time.Sleep(2 * time.Hour)
		require.Equal(s, id, fixture.Topic(s, s.log, "totals.v2").ID())
	})
}

func TestLargeRowsAreCommittedInParts(t *testing.T) {
	everywhere(t, func(s *site) {
		testenv.GateRuns(s, "standalone")
		open := func(version, size int) *leat.Aggregate[string, string] {
			a, err := leat.OpenAggregate(s.ctx, s.events, "large", leat.StringCodec(), leat.StringCodec(),
				func(r record) []string { return []string{r.Key, r.Key} },
				func(_ string, v *string, _ record) error { *v += strings.Repeat("x", size); return nil }, leat.AggregateConfig[string]{Version: version})
			require.NoError(s, err)
			return a
		}
		s.add(12)
		table, err := open(1, 500_000).Sync(s.ctx)
		require.NoError(s, err)
		size := 0
		for r, err := range table.All().Scan(s.ctx) {
			require.NoError(s, err)
			size += len(r.Value)
		}
		require.Equal(s, 12*500_000, size)

		_, err = open(2, 5<<20).Sync(s.ctx)
		require.ErrorAs(s, err, new(*leat.ProcessError))
		require.ErrorIs(s, err, leat.ErrRecordTooLarge)
		require.Regexp(s, `offset 0: row "c\d+": the row is too large`, err.Error())
	})
}

func TestMisuseIsAnError(t *testing.T) {
	standalone(t, func(s *site) {
		open := func(source *leat.TypedTopic[string, event], name string, fold foldFunc, cfg config) error {
			_, err := leat.OpenAggregate(s.ctx, source, name, leat.TupleCodec[key](), leat.JSONCodec[total](), rowsOf, fold, cfg)
			return err
		}
		for _, err := range []error{open(nil, "a", foldOf(1), config{}), open(s.events, "", foldOf(1), config{}), open(s.events, "a", nil, config{}),
			open(s.events, "a", foldOf(1), config{Version: -1}), open(s.events, "a", foldOf(1), config{Interval: -1})} {
			assert.ErrorIs(s, err, leat.ErrInvalidConfig)
		}
		require.ErrorAs(s, open(s.events, "a b", foldOf(1), config{}), new(*leat.InvalidNameError))

		var a *aggregate
		opened := make(chan struct{})
		a = s.openWith(func(key, *total, record) error {
			<-opened
			for _, err := range []error{s.syncError(a), a.Close(), s.log.Close(), fixture.OnlyError(s.log.Erase(s.ctx, nil))} {
				assert.ErrorIs(s, err, leat.ErrInCallback)
			}
			runtime.Goexit()
			return nil
		}, config{})
		close(opened)
		time.Sleep(time.Second) // the writer commits a position before it fails
		s.add(1)
		require.ErrorContains(s, s.syncError(a), "Goexit")
		require.NoError(s, a.Close())
		require.NoError(s, a.Close())
		require.ErrorIs(s, s.syncError(a), leat.ErrClosed)
	})
}

func TestClosingTheLogEndsSync(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(1)
		a := s.open(config{Interval: time.Hour})
		s.sync(a)
		s.add(1)
		time.AfterFunc(time.Second, func() { assert.NoError(s, s.log.Close()) })
		require.ErrorIs(s, s.syncError(a), leat.ErrClosed)
	})
}
