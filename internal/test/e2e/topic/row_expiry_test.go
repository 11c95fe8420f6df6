package topic

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// An Update that scans a table takes longer than the interval at which the table's rows expire.
func TestExpiryDoesNotStarveSlowUpdate(t *testing.T) {
	for name, c := range map[string]struct{ nodes, keyBytes int }{
		"standalone":                           {1, 8},
		"cluster":                              {3, 8},
		"more tombstones than an Update takes": {1, 8 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				u := newUnattended(t, c.nodes, largeVolume)
				table := u.table(leat.TopicConfig{RowTTL: leat.Forever})
				const rows = 150 // ten expire every second
				require.NoError(t, u.eachRow(rows, func(tx *leat.Tx, key string) error {
					var n time.Duration
					if _, err := fmt.Sscan(key, &n); err != nil {
						return err
					}
					return table.PutWithTTLTx(tx, fmt.Sprintf("%*s", c.keyBytes, key), nil, (n+1)*time.Second/10)
				}))
				time.Sleep(time.Second)
				var updates sync.WaitGroup
				for id := 1; id <= c.nodes; id++ { // on the leader and on the others
					ctx, cancel := context.WithTimeout(t.Context(), 12*time.Second)
					defer cancel()
					l := u.node(id)
					table, err := leat.OpenTable(ctx, l, "table", leat.StringCodec(), leat.BytesCodec(), leat.TopicConfig{RowTTL: leat.Forever})
					require.NoError(t, err)
					updates.Go(func() {
						err := l.Update(ctx, func(tx *leat.Tx) error {
							for _, err := range table.All().ScanTx(tx) {
								if err != nil {
									return err
								}
							}
							time.Sleep(1200 * time.Millisecond)
							return table.PutTx(tx, "report", nil)
						})
						if err != nil {
							t.Errorf("node %d: %v", id, err)
						}
					})
				}
				updates.Wait()
			})
		})
	}
}
