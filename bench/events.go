package bench

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"syscall"
	"time"
)

// Event is a record as a service writes it.
type Event struct{ Key, Value []byte }

// OrderEvents returns n events of a shop, as JSON of about 400 bytes. Each has a random UUID, which is also its key.
// The other fields repeat as they do in practice: their names always, and their values often.
func OrderEvents(n int) []Event {
	const format = `{"id":%q,"type":"order.%s","time":%q,"trace_id":"%016x","schema_version":"1.3.0",` +
		`"order_id":"ord_%08x","customer_id":"cus_%06d","item":{"sku":"SKU-%05d","quantity":%d,"price_cents":%d},` +
		`"currency":"EUR","payment_method":%q,"shipping":{"country":%q,"carrier":%q,"service":"standard"},"channel":%q}`
	rng := rand.New(rand.NewPCG(5, 6))
	oneOf := func(choices ...string) string { return choices[rng.IntN(len(choices))] }
	now := time.Date(2026, 3, 2, 10, 0, 0, 0, time.UTC)
	events := make([]Event, n)
	for i := range events {
		now = now.Add(time.Duration(rng.IntN(20_000)) * time.Microsecond)
		id := RandomUUID(rng)
		value := fmt.Appendf(nil, format, id, oneOf("created", "item_added", "paid", "shipped", "delivered"),
			now.Format("2006-01-02T15:04:05.000Z"), rng.Uint64(), rng.Uint32(),
			rng.IntN(200_000), rng.IntN(20_000), 1+rng.IntN(3), 99+100*rng.IntN(200),
			oneOf("credit_card", "invoice", "direct_debit"), oneOf("DE", "FR", "NL", "AT", "IT"), oneOf("dhl", "ups", "dpd"),
			oneOf("web", "ios", "android"))
		events[i] = Event{Key: id, Value: value}
	}
	return events
}

// RandomUUID returns the text of a version 4 UUID.
func RandomUUID(rng *rand.Rand) []byte {
	const version, variant = 0x4000, 0x8000
	return fmt.Appendf(nil, "%08x-%04x-%04x-%04x-%012x",
		rng.Uint32(), rng.IntN(1<<16), version|rng.IntN(1<<12), variant|rng.IntN(1<<14), rng.Int64N(1<<48))
}

// AllocatedBytes returns the disk space of the files below dir, without those whose names match one of the patterns.
func AllocatedBytes(dir string, except ...string) (total int64, err error) {
	const blockBytes = 512 // the unit of Stat_t.Blocks
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		for _, pattern := range except {
			if matches, err := filepath.Match(pattern, entry.Name()); matches || err != nil {
				return err
			}
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		total += info.Sys().(*syscall.Stat_t).Blocks * blockBytes
		return nil
	})
	return total, err
}
