package records

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// BenchmarkConsume measures the time per 100-byte record, reading six partitions repeatedly from
// the start. source=disk bypasses the tail cache; source=tail serves everything from it.
func BenchmarkConsume(b *testing.B) {
	const records, partitions = 600_000, 6
	for _, source := range []string{"disk", "tail"} {
		for _, codec := range []leat.Compression{leat.Uncompressed, leat.LZ4, leat.Zstd} {
			cfg := leat.Config{Dir: b.TempDir(), TailCacheBytes: 1}
			if source == "tail" {
				cfg.TailCacheBytes = 1 << 30
			}
			l := fixture.Open(b, cfg)
			fixture.CreateTopic(b, l, "t", leat.TopicConfig{Partitions: partitions})
			p, err := l.NewProducer(leat.WithCompression(codec))
			require.NoError(b, err)
			value := make([]byte, 100)
			for i := range records {
				copy(value, fmt.Sprint(i))
				p.Produce(b.Context(), leat.Record{Topic: "t", Value: value}, nil)
			}
			require.NoError(b, p.Close())
			for _, by := range []string{"poll", "poll-reuse", "records"} {
				b.Run(fmt.Sprintf("source=%s/codec=%v/by=%s", source, codec, by), func(b *testing.B) {
					opts := []leat.ConsumerOption{leat.Assign("t")}
					if by == "poll-reuse" {
						opts = append(opts, leat.WithRecordReuse())
					}
					c, err := l.NewConsumer(opts...)
					require.NoError(b, err)
					defer c.Close()
					b.SetBytes(int64(len(value)))
					b.ReportAllocs()
					b.ResetTimer()
					left := records
					again := func(n int) {
						if left -= n; left == 0 {
							left = records
							require.NoError(b, c.SeekToBeginning())
						}
					}
					n := 0
					if by != "records" {
						for n < b.N {
							rs, err := c.Poll(b.Context(), 0)
							if err != nil {
								b.Fatal(err)
							}
							n += len(rs)
							again(len(rs))
						}
						return
					}
					for _, err := range c.Records(b.Context()) {
						if err != nil {
							b.Fatal(err)
						}
						again(1)
						if n++; n >= b.N {
							break
						}
					}
				})
			}
		}
	}
}
