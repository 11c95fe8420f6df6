package table

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// keyWriter writes a row of a table, or deletes it if value is nil.
type keyWriter struct {
	write    func(ctx context.Context, topic string, key, value []byte) error
	rejected error
}

// keyWriters returns every way to write a row through l.
func keyWriters(t *testing.T, l *leat.Log) map[string]keyWriter {
	addr, dialer := leattest.ServeKafkaInMemory(t, fixture.Server(l), leat.WithKafkaDial(), leat.WithKafkaNoAuthentication())
	dialed, err := leat.Dial(t.Context(), leat.DialConfig{Addrs: []string{addr}, Dialer: dialer})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, dialed.Close()) })
	writers := make(map[string]keyWriter)
	for name, l := range map[string]*leat.Log{"embedded": l, "dialed": dialed} {
		writers[name+" producer"] = keyWriter{func(ctx context.Context, topic string, key, value []byte) error {
			p, err := l.NewProducer()
			require.NoError(t, err)
			defer func() { require.NoError(t, p.Close()) }()
			return fixture.OnlyError(p.ProduceSync(ctx, leat.Record{Topic: topic, Key: key, Value: value}))
		}, leat.ErrInvalidRecord}
		writers[name+" Tx.Produce"] = keyWriter{func(ctx context.Context, topic string, key, value []byte) error {
			return l.Update(ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: topic, Key: key, Value: value}) })
		}, leat.ErrInvalidRecord}
		writers[name+" Put"] = keyWriter{func(ctx context.Context, topic string, key, value []byte) error {
			table, err := leat.OpenTable(ctx, l, topic, leat.BytesCodec(), leat.BytesCodec(), leat.TopicConfig{})
			require.NoError(t, err)
			if value == nil {
				return table.Delete(ctx, key)
			}
			return table.Put(ctx, key, value)
		}, leat.ErrInvalidRecord}
	}
	writers["Kafka"] = keyWriter{func(ctx context.Context, topic string, key, value []byte) error {
		client := fixture.NewKafkaClient(t, addr, kgo.Dialer(dialer))
		return client.ProduceSync(ctx, &kgo.Record{Topic: topic, Key: key, Value: value}).FirstErr()
	}, kerr.InvalidRecord}
	return writers
}

func TestKeyShapeHoldsOnEveryWritePath(t *testing.T) {
	onNodes(t, func(t *testing.T, nodes []*leat.Log) {
		ctx, l := t.Context(), nodes[0]
		writers := keyWriters(t, nodes[len(nodes)-1])
		if len(nodes) > 1 {
			delete(writers, "Kafka") // the other nodes have no listener
		}
		for _, partitions := range []int{1, 3} {
			topic := fmt.Sprint("t", partitions)
			raw, err := leat.OpenTable(ctx, l, topic, leat.BytesCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: partitions})
			require.NoError(t, err)
			for name := range writers {
				require.NoError(t, raw.Put(ctx, []byte("old row of "+name), "from before the shape"))
			}
			typed, err := leat.OpenTable(ctx, l, topic, leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
			require.NoError(t, err)
			time.Sleep(time.Second) // until every Log has the shape
			key, err := leat.IntCodec[int64]().Encode(42)
			require.NoError(t, err)
			for name, w := range writers {
				for _, value := range []string{"v", ""} {
					require.ErrorIs(t, w.write(ctx, topic, []byte("42"), []byte(value)), w.rejected, name)
				}
				require.NoError(t, w.write(ctx, topic, key, []byte(name)), name)
				require.NoError(t, w.write(ctx, topic, []byte("old row of "+name), nil), name)
			}
			require.NoError(t, firstError(typed.All().Scan(ctx)))
			require.ErrorContains(t, raw.Put(ctx, []byte("42"), "v"), "key shape int64")

			raw, err = leat.OpenTable(ctx, l, topic, leat.BytesCodec(), leat.StringCodec(), leat.TopicConfig{ReplaceKeyShape: "int64"})
			require.NoError(t, err)
			require.NoError(t, raw.Put(ctx, []byte("42"), "v"), "the table has no shape now")
		}
	})
}
