package bench

import "testing"

// BenchmarkStored produces to a prefilled log to show whether throughput falls as data grows.
// Filling is not timed. It skips in-memory systems, and JetStream with an fsync per message, which
// takes minutes per GiB to fill. Only leat and the plain file run the largest size.
func BenchmarkStored(b *testing.B) {
	for _, amount := range stored() {
		b.Run("stored="+amount.name+"/size="+size1KiB.name, func(b *testing.B) {
			keep := func(s System) bool {
				return s.Persistent && !s.SlowToFill &&
					(amount.bytes <= size1GiB.bytes || s.Name == "leat" || s.Name == "disk")
			}
			eachSystem(b, keep, func(b *testing.B, s System) {
				benchProduce(b, s, size1KiB, partitions(b), 0, amount.bytes)
			})
		})
	}
}
