package torture

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/wire/properties"
)

// ballastTopic makes a shard so large that a new replica is built from a snapshot, in segments.
const ballastTopic = "ballast"

// interruptTransfers rebuilds a wiped node slowly, and interrupts its snapshot transfers.
func (r *torture) interruptTransfers() {
	r.addBallast()
	r.throttleTransfers(kmsg.IncrementalAlterConfigOpSet)
	id := r.randomNode()
	r.fault("node %d loses its disk, and the transfers that rebuild it are interrupted", id)
	r.c.Wipe(id)
	r.c.Start(id)
	for range 3 {
		if victim := []int{0, id, r.awaitSender(id)}[r.rng.IntN(3)]; victim == 0 {
			r.fault("and connections break")
			r.c.Network().ResetAll()
		} else {
			r.fault("and node %d loses power", victim)
			r.c.Crash(r.unsynced(), victim)
			r.c.Start(victim)
		}
	}
	r.throttleTransfers(kmsg.IncrementalAlterConfigOpDelete)
	r.c.Stop(id)
	r.rebuild(id, func(context.Context) error { return nil })
}

func (r *torture) addBallast() {
	stored := 0 // across attempts, each of which has little time
	r.eventually("the ballast is stored", func(ctx context.Context, l *leat.Log) error {
		cfg := leat.TopicConfig{Partitions: 1, RetentionBytes: 6 << 20}
		if _, err := l.CreateTopic(ctx, ballastTopic, cfg); err != nil && !errors.Is(err, leat.ErrTopicExists) {
			return err
		}
		p, err := l.NewProducer()
		if err != nil {
			return err
		}
		for stored < 50 && err == nil {
			value := make([]byte, 100<<10)
			for j := range value {
				value[j] = byte(r.rng.Uint32()) // incompressible
			}
			if _, err = p.ProduceSync(ctx, leat.Record{Topic: ballastTopic, Value: value}); err == nil {
				stored++
			}
		}
		return errors.Join(err, p.Close())
	})
}

// throttleTransfers sets or deletes a rate limit at which a segment has 1 MiB.
func (r *torture) throttleTransfers(op kmsg.IncrementalAlterConfigOp) {
	client, err := kgo.NewClient(kgo.SeedBrokers(r.c.ClientAddrs()...), kgo.Dialer(r.c.Dial), kgo.RetryTimeout(callTimeout))
	if err != nil {
		r.t.Fatal(err)
	}
	defer client.Close()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeBroker,
		Configs:      []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: properties.LeaderRate, Op: op, Value: kmsg.StringPtr("262144")}},
	}}
	r.eventually("the throttle is changed", func(ctx context.Context, _ *leat.Log) error {
		resp, err := req.RequestWith(ctx, client)
		if err != nil {
			return err
		}
		return kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	})
}

// awaitSender waits until a node has received up to 1.5 MiB of a snapshot, and returns the sender. It
// returns 0 if that takes too long, for example because the transfers are complete.
func (r *torture) awaitSender(id int) int {
	ctx, cancel := context.WithTimeout(r.t.Context(), 10*time.Second)
	defer cancel()
	bytes := r.rng.Int64N(1536 << 10)
	for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) {
		info, _ := r.c.Node(id).ClusterInfo(ctx) // lists no transfer after an error
		if i := slices.IndexFunc(info.Transfers, func(t leat.TransferInfo) bool { return t.Incoming && t.Bytes-t.ResumedBytes > bytes }); i >= 0 {
			r.fault("after %d of %d bytes, %d of them resumed", info.Transfers[i].Bytes, info.Transfers[i].TotalBytes, info.Transfers[i].ResumedBytes)
			return int(info.Transfers[i].Node)
		}
	}
	return 0
}
