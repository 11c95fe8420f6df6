package topic

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// plenty is the level of free space at which every write must be accepted.
const plenty = 48 * mib

// levels are the amounts of free space before the write: none, less than the headroom, and several above it.
var levels = []int64{0, 2 * mib, 5 * mib, 8 * mib, 14 * mib, plenty}

type spaceCase struct {
	topology
	write write
	free  int64
}

func (c spaceCase) String() string {
	return fmt.Sprintf("%s/%s/%dMiB", c.name, c.write.name, c.free/mib)
}

// gateCases each depend on a different rule of the admission.
var gateCases = []string{
	"standalone/new-table/8MiB",
	"all/compressed-rows/5MiB",
	"all/commit-after-crash/48MiB",
	"followers/large-update/5MiB",
	"follower/delayed-jobs/0MiB",
	"followers/delayed-jobs/2MiB",
}

// TestEveryWriteAtEveryLevel runs gateCases and a sample of the other cases in the gate, and all cases in the soak.
func TestEveryWriteAtEveryLevel(t *testing.T) {
	testenv.SkipUnderRace(t, "writes tens of MiB in each case")
	var cases []spaceCase
	for _, topology := range topologies {
		for _, w := range writes {
			for _, free := range levels {
				if topology.nodes == 1 || !w.standalone {
					cases = append(cases, spaceCase{topology, w, free})
				}
			}
		}
	}
	sample := rand.New(rand.NewPCG(testenv.Seed(), 0)).Perm(len(cases))[:testenv.Size(1, len(cases))]
	for i, c := range cases {
		if slices.Contains(sample, i) || slices.Contains(gateCases, c.String()) {
			t.Run(c.String(), c.run)
		}
	}
}

// run checks that the write succeeds or gets ErrDiskFull, that no storage fails, also not in the recovery from
// a crash, and that deleting the data frees the space while the other program keeps its share.
func (c spaceCase) run(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachines(t, c.nodes)
		m.storeOldData()
		fixture.CreateTopic(m, m.log(), target, c.write.topic)
		if c.write.prepare != nil {
			c.write.prepare(m)
		}
		m.short = c.short(m.leader())
		m.leave(c.free)

		verify := c.write.run(m)
		require.False(m, m.rejected && c.free == plenty, "the write fits, but was rejected")
		time.Sleep(5 * time.Second) // flushes and compactions
		m.crash()
		verify()

		require.NoError(m, m.log().DeleteTopic(m.Context(), target))
		require.NoError(m, m.log().DeleteTopic(m.Context(), "old"))
		m.requireSpace(oldBytes)
		fixture.CreateTopic(m, m.log(), "new", plainTopic)
		m.await(func() error {
			return m.log().Update(m.Context(), func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "new"}) })
		})
	})
}

// oldBytes is the size of the topic "old". Its space is enough for a full Log to accept records again.
const oldBytes = 7 * mib

func (m *machines) storeOldData() {
	fixture.CreateTopic(m, m.log(), "old", plainTopic)
	p := m.newProducer()
	defer p.Close()
	for range 2 * oldBytes / mib {
		require.NoError(m, fixture.OnlyError(p.ProduceSync(m.Context(), leat.Record{Topic: "old", Value: m.random(mib / 2)})))
	}
}

func (m *machines) leader() int {
	if m.cluster == nil {
		return 1
	}
	return m.cluster.Leader(target, 0)
}
