package aggregate

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

const (
	// sampleSize records miss a change that affects a twentieth of all records once in 500,000 times.
	sampleSize = 256
	// populationMax keeps the sample of a long topic among its recent records, which are cheap to read.
	populationMax = 100_000
	// measureEvery is how often the writer looks at what retention has left of the source.
	measureEvery = 10 * time.Minute
)

// sample is a random choice of the records that the rows include and the source still has. The writer maintains it as a
// reservoir: the nth record takes the place of an earlier one with a probability of sampleSize/n.
type sample struct {
	aggregatestate.Sample
	at         base.Offset // of its row, or base.NoOffset if the table has no sample yet
	population int64       // the n above
	measured   time.Time
}

// loadSample returns the sample for a position. If there is none, as after release 0.7.0, it chooses records whose sums
// are unknown.
func (s *session) loadSample(ctx context.Context, p *aggregatestate.Position) (x sample, _ error) {
	r, ok, err := s.positions.Get(ctx, aggregatestate.SampleKey(s.opts.Version), table.Current)
	if ok {
		err = json.Unmarshal(r.Value, &x.Sample)
	}
	if err != nil {
		return x, fmt.Errorf("reading the sample: %w", err)
	}
	x.at = r.Offset
	if x.TableID != p.TableID {
		x = sample{Sample: aggregatestate.Sample{TableID: p.TableID}, at: base.NoOffset}
	}
	counted, err := s.measure(ctx, &x, p)
	if x.at == base.NoOffset {
		x.choose(counted)
	}
	return x, err
}

// offsetRange is [from, to).
type offsetRange struct{ from, to base.Offset }

// measure fits x to the records that the rows include and the source still has, and returns those by partition.
func (s *session) measure(ctx context.Context, x *sample, p *aggregatestate.Position) ([]offsetRange, error) {
	infos, err := s.env.Topics.Topics.Infos(ctx, s.opts.Source.ID, false)
	if err != nil {
		return nil, s.opts.Source.MapError(err)
	}
	counted := make([]offsetRange, len(infos))
	x.population, x.measured = 0, time.Now()
	for i, info := range infos {
		counted[i] = offsetRange{info.LogStart, max(info.LogStart, p.Next(i))}
		x.population += int64(counted[i].to - counted[i].from)
	}
	x.Records = slices.DeleteFunc(x.Records, func(r aggregatestate.Sampled) bool {
		return int(r.Partition) >= len(counted) || r.Offset < counted[r.Partition].from
	})
	return counted, nil
}

// choose fills an empty sample as if the writer had offered it the last records of each partition.
func (x *sample) choose(counted []offsetRange) {
	share := min(1, populationMax/float64(max(1, x.population)))
	x.population = 0
	for partition, r := range counted {
		for offset := r.to - base.Offset(share*float64(r.to-r.from)); offset < r.to; offset++ {
			if slot, ok := x.offer(int32(partition), offset); ok {
				x.Records[slot] = aggregatestate.Sampled{Partition: int32(partition), Offset: offset}
			}
		}
	}
}

// offer returns the index in x.Records at which the caller must put a record, if it is chosen. The choice depends only on x and
// the arguments, so that tests are repeatable.
func (x *sample) offer(partition int32, offset base.Offset) (slot int, ok bool) {
	x.population = min(x.population+1, populationMax)
	var random rand.PCG
	random.Seed(uint64(partition), uint64(offset))
	slot = int(random.Uint64() % uint64(x.population))
	if slot >= sampleSize {
		return 0, false
	}
	if len(x.Records) < sampleSize {
		slot = len(x.Records)
		x.Records = append(x.Records, aggregatestate.Sampled{})
	}
	return slot, true
}

// put fills the slots that offer has returned.
func (x *sample) put(f Folder, chosen map[int]*engine.Record) {
	for slot, r := range chosen {
		x.Records[slot] = aggregatestate.Sampled{Partition: r.Partition, Offset: r.Offset, Sum: stableSum(f, r)}
	}
}

// removeUnknown removes the records whose results cannot be compared.
func (x *sample) removeUnknown() {
	x.Records = slices.DeleteFunc(x.Records, func(r aggregatestate.Sampled) bool { return r.Sum == 0 })
}

// clone returns a copy that can be changed without affecting x.
func (x *sample) clone() sample {
	c := *x
	c.Records = slices.Clone(x.Records)
	return c
}
