package recordbatch

// The producer IDs in [updateBit, 2*updateBit) are those with which leat commits an Update as a Kafka transaction.
// Batches, markers, index entries and producer state all have the producer ID, so each of them shows whose transaction it is.
// Other producer IDs are lower: they count from 0, or after a restore from the Unix time in microseconds.
const updateBit = 1 << 61

// IsUpdateProducer reports whether the transactions of a producer ID are Updates.
func IsUpdateProducer(id int64) bool { return id/updateBit == 1 }

// UpdateProducerID returns the producer ID for Updates that belongs to an allocated ID.
func UpdateProducerID(allocated int64) int64 { return allocated | updateBit }

// AllocatedProducerID undoes UpdateProducerID. It returns any other ID unchanged.
func AllocatedProducerID(id int64) int64 {
	if IsUpdateProducer(id) {
		return id - updateBit
	}
	return id
}

// IsUpdate reports whether the batch belongs to an Update that is committed as a Kafka transaction.
func (h *Header) IsUpdate() bool { return h.IsTransactional() && IsUpdateProducer(h.ProducerID) }
