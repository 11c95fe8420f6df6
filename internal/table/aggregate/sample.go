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
	// tieredPopulationMax keeps the sample of a tiered source among its recent records, which need no download.
	tieredPopulationMax = 100_000
	// resampleEvery is how often the writer fits the sample to what retention has left of the source.
	resampleEvery = time.Hour
)

// sample is a random choice of the records that the rows include and the source still has. The writer maintains it as a
// reservoir: the nth record takes the place of an earlier one with a probability of sampleSize/n.
type sample struct {
	aggregatestate.Sample
	at         base.Offset // of its row, or base.NoOffset if the table has no sample yet
	population int64       // the n above
	loaded     time.Time
}

// loadSample returns the sample for a position. Where it lacks records, as after retention or release 0.7.0, it gets others
// whose sums are unknown.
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
	population, err := s.population(ctx, p)
	if err != nil {
		return x, err
	}
	x.Records = slices.DeleteFunc(x.Records, func(r aggregatestate.Sampled) bool {
		return int(r.Partition) >= len(population) || r.Offset < population[r.Partition].from
	})
	x.population, x.loaded = size(population), time.Now()
	x.fill(population)
	return x, nil
}

// offsetRange is [from, to).
type offsetRange struct{ from, to base.Offset }

func size(ranges []offsetRange) (offsets int64) {
	for _, r := range ranges {
		offsets += int64(r.to - r.from)
	}
	return offsets
}

// population returns, by partition, the offsets from which a sample is taken.
func (s *session) population(ctx context.Context, p *aggregatestate.Position) ([]offsetRange, error) {
	infos, err := s.env.Topics.Topics.Infos(ctx, s.opts.Source.ID, false)
	if err != nil {
		return nil, s.opts.Source.MapError(err)
	}
	counted := make([]offsetRange, len(infos))
	for i, info := range infos {
		counted[i] = offsetRange{info.LogStart, max(info.LogStart, p.Next(i))}
	}
	if all := size(counted); s.opts.Source.Config().RemoteStorage && all > tieredPopulationMax {
		for i, r := range counted {
			counted[i].from = r.to - (r.to-r.from)*tieredPopulationMax/base.Offset(all)
		}
	}
	return counted, nil
}

// fill makes one attempt for each missing record to choose another. A small population thus may not be covered whole.
func (x *sample) fill(population []offsetRange) {
	random := rand.New(rand.NewPCG(uint64(x.population), uint64(x.at)))
	for range min(sampleSize, x.population) - int64(len(x.Records)) {
		partition, skipped := 0, base.Offset(random.Int64N(x.population))
		for ; skipped >= population[partition].to-population[partition].from; partition++ {
			skipped -= population[partition].to - population[partition].from
		}
		r := aggregatestate.Sampled{Partition: int32(partition), Offset: population[partition].from + skipped}
		isSame := func(other aggregatestate.Sampled) bool {
			return other.Partition == r.Partition && other.Offset == r.Offset
		}
		if !slices.ContainsFunc(x.Records, isSame) {
			x.Records = append(x.Records, r)
		}
	}
}

// offer returns the index in x.Records at which the caller must put a record, if it is chosen. The choice depends only on x and
// the arguments, so that tests are repeatable.
func (x *sample) offer(partition int32, offset base.Offset) (slot int, ok bool) {
	x.population++
	var random rand.PCG
	random.Seed(uint64(partition), uint64(offset))
	if random.Uint64()%uint64(x.population) >= sampleSize {
		return 0, false
	}
	if len(x.Records) < sampleSize {
		x.Records = append(x.Records, aggregatestate.Sampled{})
		return len(x.Records) - 1, true
	}
	return int(random.Uint64() % sampleSize), true
}

// put fills the slots that offer has returned.
func (x *sample) put(f Folder, chosen map[int]*engine.Record) {
	for slot, r := range chosen {
		x.Records[slot] = aggregatestate.Sampled{Partition: r.Partition, Offset: r.Offset, Sum: stableSum(f, r)}
	}
}

// removeUnknown removes the records whose results cannot be compared.
func (x *sample) removeUnknown() {
	x.Records = slices.DeleteFunc(x.Records, isUnknown)
}

func isUnknown(r aggregatestate.Sampled) bool { return r.Sum == 0 }

// clone returns a copy that can be changed without affecting x.
func (x *sample) clone() sample {
	c := *x
	c.Records = slices.Clone(x.Records)
	return c
}
