package kafka

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// isHandover reports whether a frame is the first one of a dialed Log's own protocol.
func (c *conn) isHandover(frame []byte) bool {
	return c.server.opts.Dial != nil && binary.BigEndian.Uint16(frame) == kafkatype.HandoverKey
}

// isFreeFrame reports whether a frame is read without memory from the budget. A dialed Log's acknowledgements and
// cancellations release memory, so they must not wait for any.
func (c *conn) isFreeFrame(bytes int64) bool { return bytes <= 512 && c.handed.Load() }

// handOver has Options.Dial serve the connection until it ends.
func (c *conn) handOver(frame []byte) error {
	h := handedConn{c}
	if err := cmp.Or(h.checkLogin(), c.pipeline.awaitResponses(c.ctx)); err != nil {
		return err
	}
	c.serving = nil
	c.handed.Store(true)
	return cmp.Or(c.server.opts.Dial.Serve(c.server.ctx, h, frame[2:]), io.EOF)
}

// handedConn implements kafkatype.DialConn.
type handedConn struct{ c *conn }

var _ kafkatype.DialConn = handedConn{}

func (h handedConn) checkLogin() error {
	if h.c.server.auth == nil {
		return nil
	}
	_, err := h.c.admit(&request{api: findAPI(int16(kmsg.Metadata))}) // like any request that follows authentication
	return err
}

func (h handedConn) Read(wait time.Duration) (kafkatype.Frame, error) {
	f, err := h.c.readFrame(wait)
	if err = cmp.Or(err, h.checkLogin()); err != nil {
		h.c.requests.release(f.held)
		return kafkatype.Frame{}, err
	}
	return kafkatype.Frame{Bytes: f.bytes, Memory: f.memory(), Held: f.held}, nil
}

func (h handedConn) Admit(ctx context.Context, f kafkatype.Frame, n int64) (int64, error) {
	if f.Held == 0 {
		return h.c.requests.acquire(ctx, n)
	}
	return h.c.requests.extend(ctx, stepDecode, n, n)
}

func (h handedConn) Write(frames net.Buffers) error { return h.c.writeBuffers(frames) }

func (h handedConn) Close(why error) {
	if errors.Is(why, io.EOF) {
		h.c.close(ClosedByClient)
	} else {
		h.c.close(h.c.reason(why))
	}
}

func (h handedConn) Requests() kafkatype.Budget  { return handedBudget{&h.c.requests} }
func (h handedConn) Responses() kafkatype.Budget { return handedBudget{&h.c.responses} }

func (h handedConn) Limits() (requestBytes, fetchBytes int) {
	return h.c.server.limits.RequestBytes, h.c.server.limits.FetchBytes
}

func (h handedConn) Client() (user, host string) { return h.c.currentIdentity().User, h.c.client.Host }

func (h handedConn) Authorize(ctx context.Context, a access.Action) error {
	return h.c.authorize(ctx, a)
}

func (h handedConn) Allows(ctx context.Context, a access.Action) bool {
	return h.c.isAllowedQuietly(ctx, a)
}

func (h handedConn) AuthorizeCreate(ctx context.Context, topic string) error {
	return h.c.authorizeCreate(ctx, topic)
}

func (h handedConn) AuthorizeProduce(ctx context.Context) error { return h.c.authorizeProduce(ctx) }

func (h handedConn) AuthorizeGroupConfig(ctx context.Context, group string, changes map[string]string) error {
	if err := h.c.authorize(ctx, access.OnGroup(kmsg.ACLOperationAlterConfigs, group)); err != nil {
		return err
	}
	var list []ConfigChange
	for name, value := range changes {
		list = append(list, ConfigChange{Op: ConfigSet, Name: name, Value: value})
	}
	return h.c.authorizeQueueConfig(ctx, group, list)
}

func (h handedConn) OperateQueue(ctx context.Context, req *queueapi.Request, operate queueapi.Operate) (queueapi.Response, error) {
	return h.forRequest().authorizedOperation(ctx, operate, req)
}

func (h handedConn) OnBehalf(ctx context.Context, work func(context.Context, queueapi.Authorize) error) error {
	c := h.forRequest()
	return c.onBehalf(ctx, func(ctx context.Context) error {
		return work(ctx, func(read, write []string) error { return c.authorizeCopy(ctx, read, write) })
	})
}

// forRequest returns a conn for the methods that keep the quota usage of one request in it.
func (h handedConn) forRequest() *conn {
	c := &conn{server: h.c.server, client: h.c.client, use: quotaUse{quotas: h.c.quotas()}}
	c.identity.Store(h.c.identity.Load())
	return c
}

func (h handedConn) quota(k access.QuotaKey) (access.Quota, bool) {
	return h.c.quotas().Of(k, h.c.currentIdentity().User, h.c.client.ID)
}

func (h handedConn) Throttle(ctx context.Context, k access.QuotaKey) error {
	s := h.c.server
	for q, limited := h.quota(k); limited; q, limited = h.quota(k) {
		_, wait := s.backend.Book().Usage().Left(s.now(), q)
		if wait <= 0 {
			break
		}
		wait = min(wait, requestWaitMax) // the quota may be raised meanwhile
		if err := base.Sleep(ctx, s.backend.Clock(), wait); err != nil {
			return err
		}
		s.meter.throttled.Add(int64(wait))
	}
	return nil
}

func (h handedConn) Charge(k access.QuotaKey, amount float64) {
	if q, limited := h.quota(k); limited {
		h.c.server.backend.Book().Usage().Add(h.c.server.now(), q, amount)
	}
}

func (h handedConn) Prepare(ctx context.Context, topic [16]byte, partition int32, rows kafkatype.RowChecker, records []byte) (storetype.Append, error) {
	t := h.c.server.backend.TopicByID(topic)
	if t == nil {
		return storetype.Append{}, storetype.ErrPartitionDropped
	}
	header, err := soleBatch(records)
	if err != nil {
		return storetype.Append{}, err
	}
	rules := t.Rules()
	rules.Limits.Placement.Partition, rules.Limits.Rows = partition, rows
	return h.c.server.toStored(ctx, records, header, &rules, nil)
}

func (h handedConn) DecompressedBytes(ctx context.Context, a *storetype.Append) (int, error) {
	d, err := h.c.server.acquireDecompressor(ctx)
	if err != nil {
		return 0, err
	}
	defer h.c.server.releaseDecompressor(d)
	records, err := d.Decompress(a.Header.Codec(), a.Batch[recordbatch.HeaderSize:])
	return len(records), err
}

// handedBudget implements kafkatype.Budget.
type handedBudget struct{ s *budgetShare }

func (b handedBudget) Acquire(ctx context.Context, n int64) (int64, error) {
	return b.s.acquire(ctx, n)
}
func (b handedBudget) Try(n int64) bool { return n <= b.s.addr.total && b.s.try(n) }
func (b handedBudget) Release(n int64)  { b.s.release(n) }
func (b handedBudget) Awaited() bool    { return b.s.isAwaited() }
