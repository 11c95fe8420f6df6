package aggregate

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// runOnce opens the aggregate "once" with JSON rows by customer, waits for it, and closes it.
func runOnce[V any](s *site, fold func(row *V, r record)) error {
	a, err := leat.OpenAggregate(s.ctx, s.events, "once", leat.StringCodec(), leat.JSONCodec[V](), byCustomer,
		func(_ string, row *V, r record) error {
			fold(row, r)
			return nil
		}, leat.AggregateConfig[string]{})
	if err != nil {
		return err
	}
	defer a.Close()
	_, err = a.Sync(s.ctx)
	return err
}

var costs = map[string]float64{"cpu": 0.1, "disk": 0.2, "net": 0.3}

func addCosts(sum *float64, _ record) {
	for _, cost := range costs {
		*sum += cost
	}
}

func TestUnchangedFunctionsAreAccepted(t *testing.T) {
	for name, run := range map[string]func(s *site, start int) error{
		"sum over a map": func(s *site, _ int) error { return runOnce(s, addCosts) },
		"order of a map": func(s *site, _ int) error {
			return runOnce(s, func(names *[]string, _ record) {
				*names = nil
				for name := range costs {
					*names = append(*names, name)
				}
			})
		},
		"time zone": func(s *site, start int) error {
			local := time.FixedZone("", 3600*start)
			return runOnce(s, func(last *time.Time, r record) { *last = r.Value.At.In(local) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			standalone(t, func(s *site) {
				for start := range 12 {
					s.add(10)
					require.NoError(s, run(s, start))
				}
			})
		})
	}
}

func TestChangeForATwentiethOfTheRecordsIsRefused(t *testing.T) {
	const records = 4000
	for name, isAffected := range map[string]func(i int64) bool{
		"periodic": func(i int64) bool { return i%20 == 7 },
		"first":    func(i int64) bool { return i < records/20 },
		"last":     func(i int64) bool { return i >= records-records/20 },
	} {
		t.Run(name, func(t *testing.T) {
			standalone(t, func(s *site) {
				for from := int64(0); from < records; from += records / 2 {
					var batch []leat.Record
					for i := from; i < from+records/2; i++ {
						batch = append(batch, eventOf(fmt.Sprint("c", i%7), event{Units: i}))
					}
					s.produce(batch...)
					require.NoError(s, runOnce(s, addCosts))
				}
				require.ErrorContains(s, runOnce(s, func(sum *float64, r record) {
					addCosts(sum, r)
					if isAffected(r.Value.Units) {
						*sum += 0.01
					}
				}), "the functions have changed")
			})
		})
	}
}

func TestSampleFollowsTheRetention(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(20_000)
		count := func(n *int, _ record) { *n++ }
		require.NoError(s, runOnce(s, count))
		infos, err := s.events.Untyped().PartitionInfos(s.ctx)
		require.NoError(s, err)
		for _, info := range infos {
			require.NoError(s, fixture.Partition(s, s.log, "events", info.Partition).DeleteRecords(s.ctx, info.HighWatermark-40))
		}
		require.NoError(s, runOnce(s, count))
		require.ErrorContains(s, runOnce(s, func(n *int, r record) {
			if r.Offset%20 != 0 {
				*n++
			}
		}), "the functions have changed")
	})
}

func ignore[V any](*V, record) {}

func TestEveryChangeOfTheRowTypeIsRefused(t *testing.T) {
	type item struct{ N int }
	type row struct {
		Sum   int `json:",omitempty"`
		Items []item
	}
	standalone(t, func(s *site) {
		require.NoError(s, runOnce(s, ignore[row]))
		for name, err := range map[string]error{
			"omitted field": runOnce(s, ignore[struct {
				Sum, Refunds int `json:",omitempty"`
				Items        []item
			}]),
			"number": runOnce(s, ignore[struct {
				Sum   float64 `json:",omitempty"`
				Items []item
			}]),
			"nested field": runOnce(s, ignore[struct {
				Sum   int `json:",omitempty"`
				Items []struct{ N, M int }
			}]),
		} {
			require.ErrorContains(s, err, "the row type has changed", name)
		}
		_, err := leat.OpenAggregate(s.ctx, s.events, "once", leat.StringCodec(), leat.NewCodec(leat.JSONCodec[row]().Encode, leat.JSONCodec[row]().Decode),
			byCustomer, func(string, *row, record) error { return nil }, leat.AggregateConfig[string]{})
		require.ErrorContains(s, err, "the row type has changed", "another codec")
		type renamed row
		require.NoError(s, runOnce(s, ignore[renamed]))
	})
}

func TestRowsShareNothing(t *testing.T) {
	standalone(t, func(s *site) {
		type counts = map[string]int
		uses, err := leat.OpenTopic(s.ctx, s.log, "uses", leat.StringCodec(), leat.JSONCodec[counts](), leat.TopicConfig{})
		require.NoError(s, err)
		type use = leat.TypedRecord[string, counts]
		type row struct {
			Counts counts
			Key    []byte
		}
		const records = 100 // enough to be decoded ahead
		batch := make([]use, records)
		for i := range batch {
			batch[i] = use{Key: "0", Value: counts{"cpu": 1}}
		}
		_, err = uses.ProduceRecords(s.ctx, batch...)
		require.NoError(s, err)
		for range 2 { // the second start checks the records that the fold has had
			a, err := leat.OpenAggregate(s.ctx, uses, "usage", leat.StringCodec(), leat.JSONCodec[row](),
				func(use) []string { return strings.Fields("a b c") },
				func(_ string, r *row, u use) error {
					if r.Counts == nil {
						*r = row{u.Value, u.Record.Key}
						return nil
					}
					r.Counts["cpu"] += u.Value["cpu"]
					r.Key[0]++
					return nil
				}, leat.AggregateConfig[string]{})
			require.NoError(s, err)
			table, err := a.Sync(s.ctx)
			require.NoError(s, err)
			rows, _, err := table.GetMany(s.ctx, "a", "b", "c")
			require.NoError(s, err)
			want := row{counts{"cpu": records}, []byte{'0' + records - 1}}
			require.Equal(s, []row{want, want, want}, rows)
			require.NoError(s, a.Close())
		}
	})
}

func TestKeysMayBeASliceThatARowKeeps(t *testing.T) {
	standalone(t, func(s *site) {
		tags, err := leat.OpenTopic(s.ctx, s.log, "tags", leat.StringCodec(), leat.JSONCodec[[]string](), leat.TopicConfig{})
		require.NoError(s, err)
		type tagged = leat.TypedRecord[string, []string]
		type row struct {
			Count int
			Tags  []string
		}
		const records = 20_000 // enough for folds into rows that have been read
		require.NoError(s, tags.ProduceAll(s.ctx, func(yield func(string, []string) bool) {
			for i := 0; i < records && yield("", []string{"b", "a"}); i++ {
			}
		}))
		a, err := leat.OpenAggregate(s.ctx, tags, "by-tag", leat.StringCodec(), leat.JSONCodec[row](), func(r tagged) []string { return r.Value },
			func(_ string, r *row, t tagged) error {
				*r = row{r.Count + 1, t.Value}
				slices.Sort(r.Tags)
				return nil
			}, leat.AggregateConfig[string]{})
		require.NoError(s, err)
		table, err := a.Sync(s.ctx)
		require.NoError(s, err)
		got, _, err := table.Get(s.ctx, "a")
		require.NoError(s, err)
		require.Equal(s, records, got.Count)
	})
}
