package damage

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/simcluster"
)

// A kafkaProducer is an idempotent or transactional producer whose state outlives the process that has built the image.
// It writes to partition 0.
type kafkaProducer struct {
	TransactionalID *string
	ID              int64
	Epoch           int16
	Sequences       map[string]int32
}

// init gets a producer ID. It aborts an open transaction of the same transactional ID.
func (p *kafkaProducer) init(ctx context.Context, h *host) error {
	if p.TransactionalID != nil {
		// This request creates the topic of the transaction coordinator.
		find := &kmsg.FindCoordinatorRequest{Version: 2, CoordinatorKey: *p.TransactionalID, CoordinatorType: 1}
		if err := request(ctx, h, find, func(r *kmsg.FindCoordinatorResponse) int16 { return r.ErrorCode }); err != nil {
			return err
		}
	}
	req := &kmsg.InitProducerIDRequest{Version: 1, TransactionalID: p.TransactionalID, TransactionTimeoutMillis: int32(time.Hour.Milliseconds())}
	return request(ctx, h, req, func(r *kmsg.InitProducerIDResponse) int16 {
		p.ID, p.Epoch, p.Sequences = r.ProducerID, r.ProducerEpoch, make(map[string]int32)
		return r.ErrorCode
	})
}

// produce writes one record with the next sequence number.
func (p *kafkaProducer) produce(ctx context.Context, h *host, topic string, r record) (leat.Offset, error) {
	if p.TransactionalID != nil {
		add := &kmsg.AddPartitionsToTxnRequest{Version: 1, TransactionalID: *p.TransactionalID, ProducerID: p.ID, ProducerEpoch: p.Epoch,
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: []int32{0}}}}
		err := request(ctx, h, add, func(r *kmsg.AddPartitionsToTxnResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		if err != nil {
			return 0, err
		}
	}
	offset, err := p.send(ctx, h, topic, r, p.Sequences[topic])
	if err == nil {
		p.Sequences[topic]++
	}
	return offset, err
}

func (p *kafkaProducer) send(ctx context.Context, h *host, topic string, r record, sequence int32) (offset leat.Offset, err error) {
	var b recordbatch.Builder
	if err := b.Append(time.Now().UnixMilli(), []byte(r.Key), []byte(r.Value), nil); err != nil {
		return 0, err
	}
	batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: p.ID, ProducerEpoch: p.Epoch, BaseSequence: sequence, Transactional: p.TransactionalID != nil})
	if err != nil {
		return 0, err
	}
	req := &kmsg.ProduceRequest{Version: 7, TransactionID: p.TransactionalID, Acks: -1, TimeoutMillis: 5000,
		Topics: []kmsg.ProduceRequestTopic{{Topic: topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}}
	err = request(ctx, h, req, func(r *kmsg.ProduceResponse) int16 {
		offset = leat.Offset(r.Topics[0].Partitions[0].BaseOffset)
		return r.Topics[0].Partitions[0].ErrorCode
	})
	return offset, err
}

func (p *kafkaProducer) end(ctx context.Context, h *host, commit bool) error {
	req := &kmsg.EndTxnRequest{Version: 1, TransactionalID: *p.TransactionalID, ProducerID: p.ID, ProducerEpoch: p.Epoch, Commit: commit}
	return request(ctx, h, req, func(r *kmsg.EndTxnResponse) int16 { return r.ErrorCode })
}

// request sends a request to each node in turn, until one accepts it. It gives up after a few seconds.
func request[R kmsg.Response](ctx context.Context, h *host, req kmsg.Request, errorCode func(R) int16) (err error) {
	for pause := 10 * time.Millisecond; pause < 2*time.Second && ctx.Err() == nil; pause *= 2 {
		err = nil
		for _, n := range h.nodes {
			resp, failed := roundTrip(ctx, n, req)
			if failed == nil {
				failed = kerr.ErrorForCode(errorCode(resp.(R)))
			}
			if failed == nil {
				return nil
			}
			err = errors.Join(err, failed)
		}
		time.Sleep(pause)
	}
	return errors.Join(err, ctx.Err())
}

// roundTrip sends a request of a version without tagged fields.
func roundTrip(ctx context.Context, n *node, req kmsg.Request) (kmsg.Response, error) {
	conn, err := n.host.net.Node(simcluster.ClientHost).Dial(ctx, n.clientAddr())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := conn.Write(kmsg.NewRequestFormatter().AppendRequest(nil, req, 1)); err != nil {
		return nil, err
	}
	var header [8]byte // the size and the correlation ID
	if _, err := io.ReadFull(conn, header[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(header[:])-4)
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}
	resp := req.ResponseKind()
	return resp, resp.ReadFrom(body)
}
