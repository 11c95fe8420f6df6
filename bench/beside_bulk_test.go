package bench

import (
	"context"
	"errors"
	"testing"

	"github.com/leatlog/leat"
)

// BenchmarkProduceBesideBulk runs the load of BenchmarkProduce, and measures a synchronous producer beside it.
// That producer writes to the same topic, or to another.
func BenchmarkProduceBesideBulk(b *testing.B) {
	for _, to := range []struct{ name, topic string }{{"other", "small"}, {"same", Topic}} {
		b.Run("topic="+to.name+"/system=leat", func(b *testing.B) { benchBesideBulk(b, to.topic) })
	}
}

func benchBesideBulk(b *testing.B, topic string) {
	ctx := context.Background()
	in, err := leatLog().Open(ctx, Config{Dir: dataDir(b), Partitions: partitions(b)})
	must(b, err)
	defer func() { must(b, in.Close()) }()
	log := in.(leatInstance).log
	if topic != Topic {
		_, err = log.CreateTopic(ctx, topic, leat.TopicConfig{Partitions: partitions(b)})
		must(b, err)
	}
	small, err := log.NewProducer()
	must(b, err)
	bulk, err := in.NewProducer(ctx, Throughput)
	must(b, err)
	values := NewValues(int(size1KiB.bytes))
	_, err = warmUpPartitions(ctx, bulk, values, partitions(b))
	must(b, err)

	record := leat.Record{Topic: topic, Value: values.Next()}
	latencies, err := Beside(func() error {
		_, err := small.ProduceSync(ctx, record)
		return err
	}, func() error {
		for b.Loop() {
			if err := bulk.Send(ctx, nil, values.Next()); err != nil {
				return err
			}
		}
		b.StartTimer() // Loop stopped the timer with records still in flight
		defer b.StopTimer()
		return bulk.Flush(ctx)
	})
	must(b, errors.Join(err, small.Close(), bulk.Close()))
	reportRate(b, int64(b.N), int64(b.N)*size1KiB.bytes)
	latencies.Report(b)
}
