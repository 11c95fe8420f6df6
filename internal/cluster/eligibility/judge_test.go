package eligibility

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestJudge(t *testing.T) {
	one := []base.NodeID{1}
	for name, tc := range map[string]struct {
		findings Findings
		denied   Duty
		handicap Handicap
	}{
		"healthy":       {},
		"sick":          {Findings{Sick: one}, ServeReads | TakeWork | ReclaimLeadership, Handicap{Sick: true}},
		"distant":       {Findings{Distant: one}, ReclaimLeadership, Handicap{Distant: true}},
		"slow disk":     {Findings{SlowDisks: one}, ReclaimLeadership, Handicap{}},
		"hung like all": {Findings{Hung: one}, Replicate, Handicap{}},
		"hung for long": {Findings{Hung: one, LongHung: one}, Replicate | FinishMoves, Handicap{}},
		"hung alone":    {Findings{Hung: one, Sick: one}, Replicate | TrustItsMetadata | ServeReads | TakeWork | ReclaimLeadership, Handicap{Sick: true}},
		"full":          {Findings{Full: one}, StoreRecords | ReclaimLeadership, Handicap{Full: true}},
		"shunned":       {Findings{Shunned: one}, TakeLocks, Handicap{}},
		"cut links":     {Findings{Cuts: Cuts{{A: 1, B: 3, Failing: true}, {A: 1, B: 4}}}, ReclaimLeadership, Handicap{CutWeight: 3}},
	} {
		t.Run(name, func(t *testing.T) {
			table := Judge(tc.findings)
			for duty := ServeReads; duty != 0; duty <<= 1 {
				denied := tc.denied&duty != 0
				require.Equal(t, !denied, table.May(1, duty), "duty %b", duty)
				require.Equal(t, denied, len(table.Unable(duty)) > 0, "duty %b", duty)
				require.True(t, table.May(2, duty))
			}
			require.Equal(t, tc.handicap, table.Handicap(1))
		})
	}
}

func TestCurrentAnnouncesOnlyChangedDuties(t *testing.T) {
	var c Current
	require.True(t, c.Table().May(1, ServeReads))
	next := c.Next()
	require.False(t, c.Set(Judge(Findings{Pace: Pace{Doublings: 2}})))
	require.Equal(t, 4*time.Second, c.Table().Pace().Stretch(time.Second))
	select {
	case <-next:
		t.Fatal("a new pace wakes all readers")
	default:
	}
	require.True(t, c.Set(Judge(Findings{Full: []base.NodeID{1}})))
	<-next
	require.False(t, c.Table().May(1, ServeReads|StoreRecords))
}
