package adminclient

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/internal/wire/properties"
)

// earliestLocal is the ListOffsets timestamp of the first record that is not only in tiered storage (KIP-405).
const earliestLocal = -4

// measureBytes bounds a Fetch response with which ConfigLoss measures batches.
const measureBytes = 1 << 20

// ConfigLoss is what a topic deletes once its configs have changed.
type ConfigLoss struct {
	// Before and After have all configs. After lacks those whose default is unknown.
	Before, After map[string]string
	// Effects has a sentence for each consequence. It is empty if the change deletes nothing.
	Effects []string
	// Ends has, by partition, the offset before which the records are affected now. It is nil if no effect has a count.
	Ends map[int32]int64
	// Bound reports that some of those records may stay.
	Bound bool

	topic kadm.TopicDetail
}

// PreviewConfigs returns what valid changes of a topic's configs would delete. formatAge formats milliseconds.
// What it cannot measure before ctx ends, it counts as affected.
func PreviewConfigs(ctx context.Context, client *kgo.Client, topic string, changes []kadm.AlterConfig, formatAge func(int64) string) (*ConfigLoss, error) {
	adm := kadm.NewClient(client)
	described, err := adm.DescribeTopicConfigs(ctx, topic)
	if err != nil {
		return nil, err
	}
	configs, err := described.On(topic, nil)
	if err != nil || len(configs.Configs) == 0 {
		return nil, cmp.Or(configs.Err, ErrNoResult)
	}
	details, err := adm.ListTopicsWithInternal(ctx, topic)
	if err = cmp.Or(err, details[topic].Err); err != nil {
		return nil, err
	}
	l := &ConfigLoss{Before: make(map[string]string), After: make(map[string]string), topic: details[topic]}
	inherited := make(map[string]*string)
	for _, c := range configs.Configs {
		l.Before[c.Key], l.After[c.Key], inherited[c.Key] = c.MaybeValue(), c.MaybeValue(), inheritedValue(&c)
	}
	for _, c := range changes {
		if value := cmp.Or(c.Value, inherited[c.Name]); value != nil {
			l.After[c.Name] = *value
		} else {
			delete(l.After, c.Name)
		}
	}
	for _, c := range changes {
		l.add(ctx, client, c.Name, formatAge)
	}
	return l, nil
}

// add adds the effects of one changed config.
func (l *ConfigLoss) add(ctx context.Context, client *kgo.Client, name string, formatAge func(int64) string) {
	limit := func(config string) (n int64, applies bool) {
		n, err := strconv.ParseInt(l.After[config], 10, 64)
		return n, err == nil && n >= 0 && (name == config || name == "cleanup.policy")
	}
	deleteOlder := func(millis int64, what string) {
		l.say("%s older than %s will be deleted.", what, formatAge(millis))
		l.affectBefore(ctx, client, max(time.Now().UnixMilli()-millis, 0))
	}
	policy := properties.Split(strings.ToLower(l.After["cleanup.policy"]))
	deletes, compacts := slices.Contains(policy, "delete"), slices.Contains(policy, "compact")
	tiered := strings.EqualFold(l.After["remote.storage.enable"], "true")
	if millis, ok := limit("retention.ms"); ok && deletes {
		deleteOlder(millis, "Records")
	}
	if most, ok := limit("retention.bytes"); ok && deletes {
		excess := l.affectExcess(ctx, client, most, tiered)
		l.say("The oldest records of a partition above %s will be deleted. The topic's excess is %s.", bytesize.Format(most), bytesize.Format(excess))
	}
	before := l.Before[name]
	value, known := l.After[name]
	if !known {
		l.say("The brokers do not report the default of %s, so it is unknown whether the change deletes records.", name)
		return
	}
	turnedOff := before == "true" && !strings.EqualFold(value, "true")
	switch name {
	case "cleanup.policy":
		if compacts && !strings.Contains(before, "compact") {
			l.say("Compaction will keep only the latest record of each key. It deletes the others, and all records without a key.")
			for number := range l.topic.Partitions {
				l.affectAll(number)
			}
		}
	case "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms", "min.cleanable.dirty.ratio", "segment.ms", "segment.bytes":
		if compacts {
			l.say("This changes how soon compaction deletes overwritten values and tombstones. A consumer that is behind may miss them.")
		}
	case "leat.row.ttl.ms":
		if millis, _ := limit(name); millis > 0 {
			deleteOlder(millis, "Rows without their own expiry that are")
			l.Bound = true // the count includes overwritten records
		}
		if value != "0" && before == "0" {
			l.say("Rows whose leat-expires-at header has passed will be deleted.")
		}
	case "leat.key.shape":
		l.say("No key is converted. A program whose key codec has another shape cannot open the topic as a table, and leat's tools would misread its keys.")
	case "leat.table":
		if turnedOff {
			l.say("The table's rows will be deleted, so programs can no longer look them up. The topic keeps its records.")
		}
	case "local.retention.ms", "local.retention.bytes":
		if tiered {
			l.say("Records beyond the local retention will be deleted from the brokers' disks. They stay readable in tiered storage.")
		}
	case "remote.storage.enable":
		if turnedOff {
			l.say("The records in tiered storage will be deleted.")
			l.affectBefore(ctx, client, earliestLocal)
		}
	default:
		if properties.Topic(name) == nil {
			l.say("This version of leat does not know %s, so it is unknown whether the change deletes records.", name)
		}
	}
}

// say adds an effect, unless another of the changes has the same.
func (l *ConfigLoss) say(format string, args ...any) {
	if effect := fmt.Sprintf(format, args...); !slices.Contains(l.Effects, effect) {
		l.Effects = append(l.Effects, effect)
	}
}

func (l *ConfigLoss) affect(partition int32, end int64) {
	if l.Ends == nil {
		l.Ends = make(map[int32]int64)
	}
	l.Ends[partition] = max(l.Ends[partition], end)
}

// affectAll stands in for an end that is unknown.
func (l *ConfigLoss) affectAll(partition int32) {
	l.affect(partition, math.MaxInt64)
	l.Bound = true
}

// affectBefore adds the records before the offsets that ListOffsets returns for a timestamp.
func (l *ConfigLoss) affectBefore(ctx context.Context, client *kgo.Client, timestamp int64) {
	ends := ListOffsets(ctx, client, func(yield func(base.TopicPartition, int32) bool) {
		for number, p := range l.topic.Partitions {
			if !yield(base.TopicPartition{Topic: p.Topic, Partition: number}, p.Leader) {
				return
			}
		}
	}, timestamp, false)
	for number := range l.topic.Partitions {
		switch end := ends.Of(l.topic.Topic, number); {
		case end.Err != nil:
			l.affectAll(number)
		case end.At < 0: // all records are older
			l.affect(number, math.MaxInt64)
		default:
			l.affect(number, end.At)
		}
	}
}

// affectExcess adds the records that a limit of each partition's size deletes. It returns the bytes above the limit, or -1.
func (l *ConfigLoss) affectExcess(ctx context.Context, client *kgo.Client, most int64, tiered bool) (total int64) {
	// An error leaves out sizes, which are then reported as unknown.
	dirs, _ := kadm.NewClient(client).DescribeAllLogDirs(ctx, kadm.TopicDetails{l.topic.Topic: l.topic}.TopicsSet())
	for number, p := range l.topic.Partitions {
		replica, known := dirs[p.Leader].LookupPartition(p.Topic, number)
		if !known || tiered { // the sizes omit tiered storage
			l.affectAll(number)
			total = -1
			continue
		}
		excess := max(replica.Size-most, 0)
		if total >= 0 {
			total += excess
		}
		if end, err := l.offsetAfter(ctx, client, p, excess); err == nil {
			l.affect(number, end)
		} else {
			l.affectAll(number)
		}
	}
	return total
}

// offsetAfter returns the offset after the oldest batches of a partition that fit into a number of bytes.
func (l *ConfigLoss) offsetAfter(ctx context.Context, client *kgo.Client, p kadm.PartitionDetail, bytes int64) (offset int64, _ error) {
	for bytes > 0 {
		fetch := Fetch{Topic: p.Topic, TopicID: l.topic.ID, From: []Position{{p.Partition, offset}}, MaxBytes: measureBytes, PartitionMaxBytes: measureBytes}
		fetched, err := fetch.Send(ctx, client, p.Leader)
		if err != nil || len(fetched) == 0 {
			return 0, cmp.Or(err, ErrNoResult)
		}
		from := offset
		offset = max(offset, fetched[0].LogStartOffset) // the first request may be out of range
		for batches := NewBatches(&fetched[0]); batches.Next(); {
			header, _, err := batches.Verify()
			bytes -= int64(len(batches.Batch()))
			if err != nil || bytes < 0 {
				return offset, err
			}
			offset = int64(header.LastOffset()) + 1
		}
		if offset <= from {
			return 0, ErrNoResult
		}
	}
	return offset, nil
}

// inheritedValue returns the value that a config has without the topic's override, or nil if that is unknown.
func inheritedValue(p *kadm.Config) *string {
	for _, s := range p.Synonyms {
		if s.Source == kmsg.ConfigSourceDynamicTopicConfig || s.Value == nil {
			continue
		}
		// Kafka's brokers also have log.retention.hours and the like.
		unit, scaled := map[string]int64{"hours": 3_600_000, "minutes": 60_000}[s.Key[strings.LastIndex(s.Key, ".")+1:]]
		if n, err := strconv.ParseInt(*s.Value, 10, 32); err == nil && scaled && n > 0 {
			return new(strconv.FormatInt(n*unit, 10))
		}
		return s.Value
	}
	if known := properties.Topic(p.Key); known != nil && known.Node == "" {
		return &known.Default
	}
	return nil
}

// The consequences for the aggregates of a source, for SourceLoss.
const (
	SourceDeleted = "The aggregates that read this topic stop, and cannot be rebuilt afterwards: %s."
	SourceTrimmed = "Once records are deleted, the aggregates that read this topic can no longer be rebuilt in full: %s."
)

// SourceLoss returns the sentences, if any, about the aggregates whose source is a topic. all and unknown are the results of Aggregates.
func SourceLoss(consequence, topic string, all []aggregatestate.Status, unknown error) (effects []string) {
	var names []string
	for _, a := range all {
		if a.Source == topic {
			names = slices.Compact(append(names, a.Name))
		}
	}
	if len(names) > 0 {
		effects = append(effects, fmt.Sprintf(consequence, strings.Join(names, ", ")))
	}
	if unknown != nil {
		effects = append(effects, fmt.Sprintf("It is unknown whether further aggregates read this topic: %v.", unknown))
	}
	return effects
}
