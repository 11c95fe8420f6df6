package bench

import (
	"context"
	"testing"
)

// BenchmarkEncryption compares leat and JetStream with and without the encryption of their files. Both use AES.
func BenchmarkEncryption(b *testing.B) {
	var systems []System
	for _, plain := range []System{leatLog(), jetStream(jetStreamTuned)} {
		encrypted := plain
		encrypted.Name += "-encrypted"
		encrypted.Open = func(ctx context.Context, cfg Config) (Instance, error) {
			cfg.Key = []byte("a key of 32 bytes for benchmarks")
			return plain.Open(ctx, cfg)
		}
		systems = append(systems, plain, encrypted)
	}
	run := func(op string, measure func(*testing.B, System)) {
		for _, s := range systems {
			b.Run("op="+op+"/system="+s.Name, func(b *testing.B) { measure(b, s) })
		}
	}
	run("produce", func(b *testing.B, s System) { benchProduce(b, s, size1KiB, partitions(b), 0, 0) })
	run("consume", func(b *testing.B, s System) { benchConsumeDisk(b, s, size1KiB, false) })
	run("sync", func(b *testing.B, s System) { benchProduceSync(b, s, size1KiB, 1) })
}
