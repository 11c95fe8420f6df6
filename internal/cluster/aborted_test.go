package cluster

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/peer"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// The first offsets of aborted transactions in a peer's Fetch response suffice to classify every
// batch.
func TestAbortedInFetched(t *testing.T) {
	t.Parallel()
	var f peer.Fetched
	at := base.Offset(10)
	add := func(batch []byte) {
		recordbatch.SetBaseOffset(batch, at)
		f.Batches = append(f.Batches, batch)
		at++
	}
	data := func(producer int64) {
		add(batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: producer, Transactional: true}, 1, "v"))
	}
	end := func(producer int64, commit bool) {
		add(recordbatch.BuildMarker(recordbatch.Marker{Commit: commit}, producer, 0, 1))
	}
	data(1)       // 10, in an aborted transaction that began at 5
	data(2)       // 11, committed
	end(1, false) // 12
	data(1)       // 13, committed
	end(2, true)  // 14
	end(1, true)  // 15
	data(2)       // 16, aborted after the fetched range
	f.Aborted = []peer.Aborted{{ProducerID: 2, First: 16}, {ProducerID: 1, First: 5}}

	fetch := store.Fetch{Aborted: abortedIn(&f)}
	require.Equal(t, []store.AbortedTransaction{{ProducerID: 1, First: 5, Marker: 12}, {ProducerID: 2, First: 16, Marker: math.MaxInt64}}, fetch.Aborted)
	var aborted []base.Offset
	for _, b := range f.Batches {
		h, err := recordbatch.ParseHeader(b)
		require.NoError(t, err)
		if fetch.IsAborted(&h) {
			aborted = append(aborted, h.BaseOffset)
		}
	}
	require.Equal(t, []base.Offset{10, 16}, aborted)
}
