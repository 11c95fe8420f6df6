package dialed

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// A dialed Log of release 0.7.0 takes streams for an ordinary table.
func TestServerRejectsOtherWritesToStreams(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		c := prepare(s.log, s.connect("a"))
		key := streamkey.NewFormat("").Stream([]byte("ann")).Key(1)
		batch := batchtest.New(t, recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID}, func(b *recordbatch.Builder) error {
			return b.Append(time.Now().UnixMilli(), key, []byte("event"), nil)
		})
		put := list(at[protocol.Batch]("streams", batch))
		_, err := call(c, protocol.Append, protocol.AppendRequest{Batches: put})
		require.ErrorIs(t, err, leat.ErrInvalidRecord)
		_, err = call(c, protocol.Commit, protocol.CommitRequest{Batches: put, Rows: list(at("streams", storetype.RowCondition{Key: key, Offset: -1}))})
		require.ErrorIs(t, err, leat.ErrInvalidRecord)
	})
}
