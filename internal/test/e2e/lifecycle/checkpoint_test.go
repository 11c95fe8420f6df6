package lifecycle

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// restoreTest is a Log that is replaced by its checkpoint while its Kafka clients keep running.
type restoreTest struct {
	*testing.T
	l    *leat.Log
	copy string
	addr atomic.Pointer[string]
}

func newRestoreTest(t *testing.T) *restoreTest {
	x := &restoreTest{T: t, copy: filepath.Join(t.TempDir(), "copy")}
	x.serve(t.TempDir())
	fixture.CreateTopic(t, x.l, "debits", leat.TopicConfig{Partitions: 1})
	fixture.CreateTopic(t, x.l, "credits", leat.TopicConfig{Partitions: 1})
	return x
}

func (x *restoreTest) serve(dir string) {
	x.l = leattest.New(x, leattest.WithDir(dir))
	x.addr.Store(new(leattest.ServeKafka(x, x.l)))
}

func (x *restoreTest) client(opts ...kgo.Opt) *kgo.Client {
	return fixture.NewKafkaClient(x, *x.addr.Load(), append(opts, kgo.Dialer(func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, *x.addr.Load())
	}))...)
}

func (x *restoreTest) send(c *kgo.Client, topic, value string) error {
	return c.ProduceSync(x.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()
}

func (x *restoreTest) checkpoint() { require.NoError(x, x.l.Checkpoint(x.Context(), x.copy)) }

func (x *restoreTest) restore() {
	require.NoError(x, x.l.Close())
	x.serve(x.copy)
}

func TestRestoredCheckpointFencesTransactions(t *testing.T) {
	t.Parallel()
	// The events of a transaction, and of the Log: checkpoint and restore.
	for _, events := range []string{"debit checkpoint credit restore", "checkpoint debit restore credit"} {
		t.Run(events, func(t *testing.T) {
			t.Parallel()
			x := newRestoreTest(t)
			survivor := x.client(kgo.TransactionalID("transfer"))
			transfer := func(c *kgo.Client, value string) {
				require.NoError(t, c.BeginTransaction())
				require.NoError(t, x.send(c, "debits", value))
				require.NoError(t, x.send(c, "credits", value))
				require.NoError(t, c.EndTransaction(t.Context(), kgo.TryCommit))
			}
			transfer(survivor, "before")
			require.NoError(t, survivor.BeginTransaction())
			var rejected error
			for event := range strings.FieldsSeq(events) {
				switch event {
				case "checkpoint":
					x.checkpoint()
				case "restore":
					x.restore()
				default:
					rejected = errors.Join(rejected, x.send(survivor, event+"s", "half"))
				}
			}
			require.Error(t, errors.Join(rejected, survivor.EndTransaction(t.Context(), kgo.TryCommit)))
			fixture.ProduceEach(t, x.l, "debits", 0, "plain") // an open transaction would hide it
			require.Equal(t, []string{"before", "plain"}, fixture.CommittedValues(t, x.l, "debits"))
			transfer(x.client(kgo.TransactionalID("transfer")), "after")
			require.Equal(t, []string{"before", "after"}, fixture.CommittedValues(t, x.l, "credits"))
		})
	}
}

// The source issues producer ids after the checkpoint. The restored Log must not issue them again.
func TestRestoredCheckpointIssuesNewProducerIDs(t *testing.T) {
	t.Parallel()
	x := newRestoreTest(t)
	x.checkpoint()
	survivor := x.client()
	_, _, err := survivor.ProducerID(t.Context())
	require.NoError(t, err)
	x.restore()
	require.NoError(t, x.send(x.client(), "debits", "new"))
	require.NoError(t, x.send(survivor, "debits", "survivor"))
	require.Equal(t, []string{"new", "survivor"}, fixture.CommittedValues(t, x.l, "debits"))
}
