package kafka

import (
	"context"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/kafkatest"
)

// Each client pauses within its request until all have started theirs.
func TestPartlyReadRequestsDoNotDeadlock(t *testing.T) {
	for name, x := range map[string]struct{ clients, addrs, batchBytes, framesInBudget int }{
		"frames grow":                 {12, 1, 200 << 10, 2},
		"frames of several addresses": {12, 4, 200 << 10, 2},
		"frames grow twice":           {20, 1, 1100 << 10, 1},
		"whole frames":                {12, 1, 10 << 10, 4},
		"the largest frame":           {1, 1, 10 << 10, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				sent := kafkatest.Frame(produceRequest(12, &fakeTopic{name: "none"}, 0, make([]byte, x.batchBytes)))
				size := len(sent) - 4
				total := int64(x.framesInBudget * size)
				node := &fakeNode{id: 1, addr: "127.0.0.1:1"}
				node.cluster = &fakeCluster{nodes: []*fakeNode{node}}
				s, err := NewServer(node, Options{Limits: Limits{RequestBytes: size, FetchBytes: size, MemoryBytes: total}})
				require.NoError(t, err)
				var addrs []*budget
				for range x.addrs {
					addrs = append(addrs, newBudget(total))
				}
				var running sync.WaitGroup
				began := time.Now()
				for i := range x.clients {
					client, server := net.Pipe()
					c := newConn(s, server, "client")
					c.requests, c.responses = budgetShare{addrs[i%x.addrs], s.requests}, budgetShare{newBudget(total), s.responses}
					running.Go(c.run)
					running.Go(func() {
						defer client.Close()
						for _, part := range [][]byte{sent[:100], sent[100 : size-1], sent[size-1:]} {
							_, err := client.Write(part)
							assert.NoError(t, err)
							time.Sleep(time.Millisecond)
							assert.LessOrEqual(t, s.Usage().RequestBytes, total+total/8+int64(size))
						}
						_, err := client.Read(make([]byte, 1<<10))
						assert.NoError(t, err)
					})
				}
				running.Wait()
				require.Less(t, time.Since(began), time.Second)
				require.Zero(t, s.Usage().RequestBytes)
			})
		})
	}
}

func TestOverdraft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newRequestBudget(160)
		a, b := budgetShare{newBudget(80), all}, budgetShare{newBudget(80), all}
		extend := func(s budgetShare, at step, n, rest int64) int64 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			got, err := s.extend(ctx, at, n, rest)
			require.Equal(t, got == 0, err != nil)
			return got
		}
		require.True(t, a.try(80))
		require.EqualValues(t, 50, extend(a, stepFrame, 5, 50))
		require.True(t, b.try(80), "another address keeps its share")
		a.release(40)
		require.Zero(t, extend(b, stepFrame, 5, 50), "the overdraft is exhausted")
		require.EqualValues(t, 5, extend(b, stepDecode, 5, 5), "a slow frame does not delay whole ones")
		time.AfterFunc(time.Second, func() { b.release(10) })
		require.EqualValues(t, 5, extend(b, stepFrame, 5, 50), "a waiter also takes released memory")
		a.release(90)
		b.release(80)
		for _, left := range append(all.overdrafts.of[:], all, a.addr, b.addr) {
			require.Zero(t, left.used())
		}
	})
}

func TestRequestBeyondTheBudgetFailsAtOnce(t *testing.T) {
	c := &conn{requests: budgetShare{newBudget(80), newRequestBudget(160)}}
	require.ErrorIs(t, c.reserveRequest(&frame{held: 1}, stepDecode, 81, 81), errNoMemory)
}

func TestOnlyTheBorrowerOfAnOverdraftIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newRequestBudget(1600)
		full := func() budgetShare {
			s := budgetShare{newBudget(100), all}
			require.True(t, s.try(100))
			return s
		}
		borrower, waiter, other := full(), full(), full()
		borrow := func(s budgetShare) {
			_, err := s.extend(t.Context(), stepFrame, 1, 100)
			assert.NoError(t, err)
		}
		borrow(borrower)
		require.False(t, borrower.isAwaited())
		go borrow(waiter)
		synctest.Wait()
		assert.True(t, borrower.isAwaited())
		assert.False(t, other.isAwaited())
		borrower.release(200)
		synctest.Wait()
	})
}
