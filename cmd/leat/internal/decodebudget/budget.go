package decodebudget

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	// fetchBytesMax bounds a Fetch response, and with it the uncompressed records, which kgo
	// decodes without calling the decompressor.
	fetchBytesMax = 8 << 20
	// DecodedBytesMax is how much memory decompressed records may occupy before they are polled.
	// The batch that crosses it is still decoded.
	DecodedBytesMax = 64 << 20
	// defaultBatchBytesMax is large enough for the largest payload that a leat broker accepts.
	defaultBatchBytesMax = 2 * recordbatch.DefaultMaxDecompressedBytes
	// recordOverhead and headerOverhead approximate kgo's allocations for a record and a header.
	recordOverhead, headerOverhead = 200, 40
	// decodeIdle is how long after a batch was admitted its records are assumed to be decoded.
	decodeIdle = 250 * time.Millisecond
)

// ErrDeferred tells kgo to stop decoding a partition. It fetches the batch again later.
var ErrDeferred = errors.New("decoded records have not been polled yet")

// Budget is a decompressor for kgo that bounds the memory of decoded records. Left alone,
// kgo decodes a whole response at once, and a response of a megabyte can decode to many gigabytes.
// Its methods may be called concurrently.
type Budget struct {
	batchBytesMax int64

	mu       sync.Mutex
	unpacker *recordbatch.Decompressor
	held     int64     // bytes of records that were decoded but not polled
	admitted time.Time // when the last batch was admitted
}

var _ kgo.Decompressor = (*Budget)(nil)

// AddFlag adds the flag whose value New takes.
func AddFlag(f *pflag.FlagSet, batchBytesMax *settings.ByteSize) {
	*batchBytesMax = defaultBatchBytesMax
	f.Var(batchBytesMax, "max-batch-bytes", "fail on a compressed batch whose decoded records need more memory than this")
}

// New returns a budget; batchBytesMax 0 is the default.
func New(batchBytesMax settings.ByteSize) *Budget {
	if batchBytesMax <= 0 {
		batchBytesMax = defaultBatchBytesMax
	}
	return &Budget{batchBytesMax: int64(batchBytesMax), unpacker: recordbatch.NewDecompressor(int(min(batchBytesMax, 1<<31-1)))}
}

// Options configures a client, whose every poll must then be passed to Release.
func (b *Budget) Options() []kgo.Opt {
	return []kgo.Opt{kgo.WithDecompressor(b), kgo.FetchMaxBytes(fetchBytesMax)}
}

// Decompress implements kgo.Decompressor.
func (b *Budget) Decompress(src []byte, codec kgo.CompressionCodecType) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held >= DecodedBytesMax {
		return nil, ErrDeferred
	}
	records, err := b.unpacker.Decompress(recordbatch.Codec(codec), src)
	size := decodedSize(records)
	if errors.Is(err, recordbatch.ErrDecompressedTooLarge) || size > b.batchBytesMax {
		return nil, cli.Hintf(fmt.Errorf("decoded batch needs more than %s of memory", bytesize.Format(b.batchBytesMax)), "--max-batch-bytes raises the limit")
	}
	if err != nil {
		return nil, err
	}
	b.held, b.admitted = b.held+size, time.Now()
	return bytes.Clone(records), nil
}

// Release returns the share of polled records to the budget. Records that kgo drops, such as
// aborted ones, are never polled: their share is returned once decoding has been idle.
func (b *Budget) Release(fetches kgo.Fetches) {
	var size int64
	fetches.EachRecord(func(r *kgo.Record) {
		if r.Attrs.CompressionType() != 0 {
			size += recordOverhead + headerOverhead*int64(len(r.Headers)) + PayloadBytes(r)
		}
	})
	b.mu.Lock()
	defer b.mu.Unlock()
	b.held -= size
	if b.held < 0 || time.Since(b.admitted) > decodeIdle {
		b.held = 0
	}
}

// decodedSize returns the memory that the records of a decompressed batch need once decoded, by
// the same measure as Release. Bytes that are not records in the current format count as they are.
func decodedSize(records []byte) (size int64) {
	for batch := (kbin.Reader{Src: records}); len(batch.Src) > 0; {
		rest := len(batch.Src)
		r := kbin.Reader{Src: batch.VarintBytes()}
		r.Int8()    // attributes
		r.Varlong() // timestamp delta
		r.Varint()  // offset delta
		record := int64(recordOverhead + len(r.VarintBytes()) + len(r.VarintBytes()))
		for range r.VarintArrayLen() {
			record += int64(headerOverhead + len(r.VarintBytes()) + len(r.VarintBytes()))
		}
		if !r.Ok() {
			return size + record + int64(rest)
		}
		size += record
	}
	return size
}

// PayloadBytes is the length of a record's key, value and headers.
func PayloadBytes(r *kgo.Record) int64 {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return int64(n)
}
