package table

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/replication/replicationtest"
)

// staleReads are the ways to read the only row of a table.
var staleReads = map[string]func(context.Context, *leat.Table) (string, error){
	"Get": func(ctx context.Context, table *leat.Table) (string, error) {
		r, _, err := table.Get(ctx, []byte("k"))
		return string(r.Value), err
	},
	"Scan": func(ctx context.Context, table *leat.Table) (value string, err error) {
		for r, err := range table.Scan(ctx, leat.KeyRange{}) {
			if err != nil {
				return "", err
			}
			value = string(r.Value)
		}
		return value, nil
	},
}

// staleFixture is three nodes with a table whose only row has the value "1". Nodes are counted as for tableFixture.node.
type staleFixture struct {
	*tableFixture
	leader, follower int
	stale            *leat.Table // on the follower
	read             func(*leat.Table) (string, error)
}

func withStaleFixtures(t *testing.T, fn func(t *testing.T, x *staleFixture)) {
	for name, read := range staleReads {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				x := &staleFixture{tableFixture: newTableFixture(t, true)}
				x.read = func(table *leat.Table) (string, error) {
					return read(context.Background(), table) // gives up after 5 s without a leader
				}
				fixture.CreateTopic(t, x.node(0), "rows", leat.TopicConfig{Partitions: 1, CleanupPolicy: leat.Compact, Table: true, ReplicationFactor: 3})
				x.write(0, "rows", "k", "1")
				x.leader = x.cluster.Leader("rows", 0) - 1
				x.follower = (x.leader + 1) % 3
				x.stale = x.table(x.follower, "rows").AllowStale()
				x.requireValue(x.stale, "1")
				fn(t, x)
			})
		})
	}
}

func (x *staleFixture) requireValue(table *leat.Table, want string) {
	x.t.Helper()
	got, err := x.read(table)
	require.NoError(x.t, err)
	require.Equal(x.t, want, got)
}

func TestStaleReadsWaitForNoRoundTrip(t *testing.T) {
	withStaleFixtures(t, func(t *testing.T, x *staleFixture) {
		const delay = 20 * time.Millisecond
		x.cluster.SlowAll(replicationtest.Link{Latency: delay})
		for i := 2; i < 60; i++ { // three times the bound of staleness
			x.write(x.leader, "rows", "k", strconv.Itoa(i))
			time.Sleep(500 * time.Millisecond)
			began := time.Now()
			x.requireValue(x.stale, strconv.Itoa(i))
			require.Less(t, time.Since(began), delay)
		}

		began := time.Now()
		x.requireValue(x.table(x.follower, "rows"), "59")
		require.GreaterOrEqual(t, time.Since(began), delay, "the default has changed")
	})
}

func TestStaleReadsFailWithoutContact(t *testing.T) {
	withStaleFixtures(t, func(t *testing.T, x *staleFixture) {
		x.cluster.Isolate(1 + x.follower)
		isolated := time.Now()
		x.write(x.leader, "rows", "k", "2")
		for time.Since(isolated) < 9*time.Second {
			x.requireValue(x.stale, "1")
			time.Sleep(100 * time.Millisecond)
		}

		time.Sleep(time.Until(isolated.Add(10*time.Second + time.Millisecond)))
		_, err := x.read(x.stale)
		require.ErrorAs(t, err, new(*leat.LeaderError))

		x.cluster.Rejoin(1 + x.follower)
		x.requireValue(x.stale, "2")
	})
}

// The follower's disk hangs, so an ordinary read gets the new row from the leader while the replica still has the old one.
func TestStaleReadsNeverGoBackwards(t *testing.T) {
	withStaleFixtures(t, func(t *testing.T, x *staleFixture) {
		current := x.table(x.follower, "rows")
		x.cluster.HangDisk(1 + x.follower)
		defer x.cluster.RepairDisk(1 + x.follower)
		x.write(x.leader, "rows", "k", "2")
		x.requireValue(x.stale, "1")
		x.requireValue(current, "2")
		x.requireValue(x.stale, "2")
	})
}

func TestStaleReadsAfterARestart(t *testing.T) {
	withStaleFixtures(t, func(t *testing.T, x *staleFixture) {
		x.cluster.Stop(1 + x.follower)
		x.write(x.leader, "rows", "k", "2")
		x.cluster.Start(1 + x.follower)
		x.requireValue(x.table(x.follower, "rows").AllowStale(), "2")
	})
}

// Of three nodes, one has no replica.
func TestStaleTableOnEveryNode(t *testing.T) {
	withTableFixtures(t, func(t *testing.T, x *tableFixture) {
		x.create("rows", 1)
		x.write(0, "rows", "k", "1")
		for n := range 3 {
			rows, err := leat.OpenTable(x.ctx, x.node(n), "rows", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
			require.NoError(t, err)
			rows = rows.AllowStale()
			_, ok, err := rows.Get(x.ctx, "k")
			require.NoError(t, err)
			require.True(t, ok)

			// Transactions see their node's own writes at once.
			want := strconv.Itoa(2 + n)
			require.NoError(t, rows.Put(x.ctx, "k", want))
			require.NoError(t, x.node(n).View(x.ctx, func(tx *leat.Tx) error {
				got, _, err := rows.GetTx(tx, "k")
				require.Equal(t, want, got)
				return err
			}))
		}
	})
}
