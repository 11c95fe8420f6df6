package turn

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func write(key string) Claim { return Claim{Row(1, []byte(key), true)} }
func read(key string) Claim  { return Claim{Row(1, []byte(key), false)} }

func granted[T any](t *Ticket[T]) bool {
	select {
	case <-t.Granted():
		return true
	default:
		return false
	}
}

func TestConflicts(t *testing.T) {
	between := Claim{{Partition: 1, From: []byte("b"), To: []byte("d")}}
	for name, c := range map[string]struct {
		a, b Claim
		want bool
	}{
		"two writes":      {write("a"), write("a"), true},
		"read and write":  {read("a"), write("a"), true},
		"two reads":       {read("a"), read("a"), false},
		"next key":        {write("a"), write("a\x00"), false},
		"empty key":       {write(""), read(""), true},
		"other partition": {write("a"), Claim{Row(2, []byte("a"), true)}, false},
		"range start":     {between, write("b"), true},
		"range end":       {between, write("d"), false},
		"whole partition": {Claim{{Partition: 1}}, write("z"), true},
	} {
		require.Equal(t, c.want, c.a.Conflicts(c.b), name)
		require.Equal(t, c.want, c.b.Conflicts(c.a), name)
	}
}

func TestCovers(t *testing.T) {
	between, all := Claim{{Partition: 1, From: []byte("b"), To: []byte("d")}}, Claim{{Partition: 1}}
	require.True(t, between.Covers(read("b").Merge(read("c"))))
	require.True(t, all.Covers(between))
	for _, c := range []Claim{read("a"), read("d"), write("c"), {Row(2, []byte("c"), false)}, {{Partition: 1, From: []byte("b")}}} {
		require.False(t, between.Covers(c), "%v", c)
	}
}

// A merged claim is bounded and covers its parts. Within the bounds it covers nothing else.
func TestMergeCoversItsParts(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	for _, c := range []struct {
		spans, prefix int
		exact         bool
	}{{20, 0, true}, {200, 0, true}, {3000, 0, false}, {20, keyBytesMax - 1, false}, {20, keyBytesMax, false}} {
		span := func() Span {
			key := append(bytes.Repeat([]byte{0xff}, c.prefix), byte(random.IntN(256)), byte(random.IntN(3)))
			s := Row(base.PartitionID(random.IntN(2)), key, random.IntN(2) == 0)
			if random.IntN(10) == 0 {
				s.To = append(slices.Clone(key[:len(key)-1]), 3)
			}
			return s
		}
		var parts Claim
		for range c.spans {
			parts = append(parts, span())
		}
		merged := parts[:c.spans/2].Merge(nil).Merge(parts[c.spans/2:])
		require.LessOrEqual(t, len(merged), spansMax)
		require.True(t, merged.Covers(parts))
		for _, s := range merged {
			require.LessOrEqual(t, max(len(s.From), len(s.To)), keyBytesMax)
		}
		for range 500 {
			probe := Claim{span()}
			if want := parts.Conflicts(probe); want || c.exact {
				require.Equal(t, want, merged.Conflicts(probe))
			}
		}
	}
}

// A ticket is granted exactly when no earlier one conflicts with it.
func TestQueueMatchesModel(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 2))
	var q Queue[int]
	var model []*Ticket[int]
	for step := range 2000 {
		var c Claim
		for range 1 + random.IntN(2) {
			c = append(c, Row(1, []byte{byte(random.IntN(6))}, random.IntN(2) == 0))
		}
		if at := random.IntN(16); at < len(model) {
			model[at].Leave()
			model[at].Leave()
			model = slices.Delete(model, at, at+1)
		} else if step%2 == 0 || !q.Join(c, func(int) bool { return true }) {
			model = append(model, q.Enter(c, step))
		}
		held, claimed := false, false
		for i, ticket := range model {
			blocked := slices.ContainsFunc(model[:i], func(earlier *Ticket[int]) bool { return earlier.Claim().Conflicts(ticket.Claim()) })
			require.Equal(t, !blocked, granted(ticket), "step %d", step)
			claimed = claimed || ticket.Claim().Conflicts(c)
			held = held || !blocked && ticket.Claim().Conflicts(c)
		}
		require.Equal(t, held, q.Held(c, func(int) bool { return false }))
		require.Equal(t, claimed, q.Claimed(c))
		require.Equal(t, len(model) == 0, q.Empty())
	}
}

func TestTicketExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue[int]
		first, second := q.Enter(write("a"), 1), q.Enter(write("a"), 2)
		start := time.Now()
		first.ExpireIn(time.Second)
		first.ExpireIn(3 * time.Second)
		<-second.Granted()
		require.Equal(t, 3*time.Second, time.Since(start))
	})
}

func TestQueueIsBounded(t *testing.T) {
	var q Queue[int]
	for i := range ticketsMax {
		require.NotNil(t, q.Enter(write("a"), i))
	}
	require.Nil(t, q.Enter(write("b"), -1))
}

func TestStretchLeaseCoversASlowCommit(t *testing.T) {
	for factor, want := range map[time.Duration]time.Duration{1: 2 * time.Second, 4: 16 * time.Second, 8: LeaseMax} {
		require.Equal(t, want, StretchLease(Lease(0), func(d time.Duration) time.Duration { return factor * d }))
	}
}
