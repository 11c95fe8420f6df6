package access

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var start = time.Unix(1_700_000_000, 0)

// Usage over the limit is throttled so that the rate over the window equals the limit.
func TestUsageOfRate(t *testing.T) {
	var u Usage
	q := Quota{Key: ProducerBytes, Limit: 1000, client: "c"}
	require.Zero(t, u.Add(start, q, 10_000)) // ten seconds' worth
	require.Equal(t, 5*time.Second, u.Add(start, q, 5_000))
	other := q
	other.client = "d"
	require.Zero(t, u.Add(start, other, 1))
	require.Equal(t, 4500*time.Millisecond, u.Add(start.Add(1500*time.Millisecond), q, 0))
	require.Zero(t, u.Add(start.Add(11*time.Second), q, 10_000)) // the window has moved on
	require.Equal(t, waitMax, u.Add(start.Add(11*time.Second), q, 1e12))
}

// The token bucket holds eleven seconds of quota.
func TestUsageOfMutations(t *testing.T) {
	var u Usage
	q := Quota{Key: Mutations, Limit: 2}
	left, wait := u.Left(start, q)
	require.InDelta(t, 22, left, 0)
	require.Zero(t, wait)
	require.Equal(t, 4*time.Second, u.Add(start, q, 30))
	left, wait = u.Left(start.Add(3*time.Second), q)
	require.Zero(t, left)
	require.Equal(t, time.Second, wait)
	left, wait = u.Left(start.Add(5*time.Second), q)
	require.InDelta(t, 2, left, 0)
	require.Zero(t, wait)
}

// The sliding window agrees with a sum over the full usage history.
func TestUsageModel(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 200 {
		var u Usage
		q := Quota{Key: ConsumerBytes, Limit: float64(1 + r.IntN(50))}
		type use struct {
			second int64
			amount float64
		}
		var all []use
		for at := time.Duration(0); at < time.Minute; at += time.Duration(r.IntN(4000)) * time.Millisecond {
			one := use{int64(at / time.Second), float64(r.IntN(200))}
			all = append(all, one)
			used := 0.0
			for _, a := range all {
				if a.second > one.second-11 {
					used += a.amount
				}
			}
			capacity := q.Limit * (10 + (at % time.Second).Seconds())
			require.InDelta(t, max(used-capacity, 0)/q.Limit, u.Add(start.Add(at), q, one.amount).Seconds(), 1e-6)
			left, _ := u.Left(start.Add(at), q)
			require.InDelta(t, max(capacity-used, 0), left, 1e-6)
		}
	}
}

// Clients choose their own IDs, so idle budgets are evicted and their number is bounded.
func TestUsageIsBounded(t *testing.T) {
	var u Usage
	add := func(at time.Duration, n int) {
		for i := range n {
			u.Add(start.Add(at), Quota{Key: ProducerBytes, Limit: 1, client: fmt.Sprint(at, i)}, 1)
		}
	}
	add(0, budgetsMax+10)
	require.Len(t, u.budgets, budgetsMax+1)
	require.NotZero(t, u.Add(start, Quota{Key: ProducerBytes, Limit: 1, client: "late"}, 1)) // shares a budget with ten other clients
	add(12*time.Second, 5)
	require.Len(t, u.budgets, 5)
}
