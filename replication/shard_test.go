package replication

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// The replica that is to lead is lost in the moment in which it is asked to: what is proposed
// here must not wait for it as long as a proposal may take.
func TestTransferToAReplicaThatIsLostIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 3, nil)
		c.createPartition(1)
		from := c.dataLeader()
		to := c.nodes[int(from.id)%3]
		began := time.Now()
		err := from.data.Transfer(t.Context(), base.ReplicaID(to.id), func(context.Context) (bool, error) {
			c.net.Isolate(fmt.Sprintf("node%d", to.id))
			return true, nil
		})
		if err == nil {
			t.Fatal("a replica that is cut off leads")
		}
		if took := time.Since(began); took > DefaultProposeTimeout/2 {
			t.Fatalf("nothing was taken for %v", took)
		}
		c.produce(1, 0, 1, 10)
	})
}
