package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// ErrNoQueueOperations is returned by Operate if the broker is not leat, or is too old.
var ErrNoQueueOperations = errors.New("the broker cannot operate on jobs, queues or schedules: that needs a current version of leat")

// ErrInvalidPage is returned for a listing of jobs whose Page is not the Next of an earlier listing.
var ErrInvalidPage = errors.New("the page token does not come from an earlier page of jobs")

// pagesMax limits the requests for one page of Jobs. Each may find nothing.
const pagesMax = 64

// Operate has a broker serve a request. It does not retry, because a repeated action would report another outcome. An error
// from the broker matches its *kerr.Error, and comes with what is known.
func Operate(ctx context.Context, client *kgo.Client, message *queueapi.Request) (result queueapi.Response, err error) {
	broker, err := liveBroker(ctx, client)
	if err != nil {
		return result, err
	}
	return operateAt(ctx, broker, message)
}

func operateAt(ctx context.Context, broker *kgo.Broker, message *queueapi.Request) (result queueapi.Response, err error) {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	queueapi.Set(&req.UnknownTags, message)
	resp, err := req.RequestWith(ctx, broker)
	if err != nil {
		if ctx.Err() == nil && LacksAPI(ctx, broker, kmsg.DescribeShareGroupOffsets) {
			err = ErrNoQueueOperations
		}
		return result, err
	}
	got, err := queueapi.Get[queueapi.Response](&resp.UnknownTags)
	if got == nil || err != nil {
		return result, cmp.Or(err, ErrNoQueueOperations)
	}
	// The brokers have one code for all fields of a listing. Callers choose a valid limit, which leaves the state and the page.
	validState := message.State == "" || slices.Contains(queueapi.States, message.State)
	if message.Op == queueapi.ListJobs && got.ErrorCode == kerr.InvalidConfig.Code && message.Page != "" && validState {
		return *got, ErrInvalidPage
	}
	return *got, errortext.OfCode(got.ErrorCode, &got.Error)
}

// liveBroker returns a broker that has just responded. For some seconds, the metadata also lists one that has died.
func liveBroker(ctx context.Context, client *kgo.Client) (*kgo.Broker, error) {
	shard := client.RequestSharded(ctx, kmsg.NewPtrApiVersionsRequest())[0]
	return client.Broker(int(shard.Meta.NodeID)), shard.Err
}

// Jobs is Operate for queueapi.ListJobs, but continues after an empty page.
func Jobs(ctx context.Context, client *kgo.Client, req queueapi.Request) (page queueapi.Response, err error) {
	req.Op = queueapi.ListJobs
	for range pagesMax {
		page, err = Operate(ctx, client, &req)
		if err != nil || len(page.Jobs) > 0 || page.Next == "" {
			break
		}
		req.Page = page.Next
	}
	return page, err
}

// ParseJobID is the inverse of queueapi.JobID.String.
func ParseJobID(s string) (queueapi.JobID, error) {
	if parts := strings.Split(s, ":"); len(parts) == 3 && parts[0] != "" {
		partition, badPartition := strconv.ParseUint(parts[1], 10, 31)
		offset, badOffset := strconv.ParseUint(parts[2], 10, 63)
		if badPartition == nil && badOffset == nil {
			return queueapi.JobID{Topic: parts[0], Partition: int32(partition), Offset: base.Offset(offset)}, nil
		}
	}
	return queueapi.JobID{}, fmt.Errorf("job %q must be TOPIC:PARTITION:OFFSET, such as mails:0:17", s)
}

// FormatMillis formats a time of package queueapi in UTC, or returns "" for -1.
func FormatMillis(ms int64) string {
	switch t := time.UnixMilli(ms).UTC(); {
	case ms == -1:
		return ""
	case ms == math.MaxInt64 || t.Year() > 9999:
		return "never"
	default:
		return t.Format(time.RFC3339)
	}
}

// FormatTiming describes when a schedule has its ticks.
func FormatTiming(s queueapi.Schedule) string {
	if s.Cron != "" {
		return s.Cron + " in " + cmp.Or(s.TimeZone, "UTC")
	}
	return "every " + s.Every.String()
}

const (
	// throttledPause is the wait of ChangeJobs for a quota.
	throttledPause = 250 * time.Millisecond
	stopWait       = 3 * time.Second
)

// ChangeJobs is queueapi.ChangeAll with a broker. withTimeout limits each request. The totals are uncertain if a response is lost.
// Once ctx ends, ChangeJobs therefore still waits for the request in flight, but for at most stopWait.
func ChangeJobs(ctx context.Context, client *kgo.Client, req *queueapi.Request, withTimeout func(context.Context) (context.Context, context.CancelFunc),
	more func(queueapi.Totals) bool) (queueapi.Totals, error) {
	return queueapi.ChangeAll(req, func(req *queueapi.Request) (resp queueapi.Response, err error) {
		if ctx.Err() != nil {
			return resp, context.Cause(ctx)
		}
		page, cancel := withTimeout(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, func() {
			_ = base.Sleep(page, base.SystemClock{}, stopWait) // or the request has ended
			cancel()
		})()
		broker, err := liveBroker(page, client)
		if err != nil {
			return resp, err
		}
		switch resp, err = operateAt(page, broker, req); {
		case errors.Is(err, kerr.ThrottlingQuotaExceeded) && resp.Next != "":
			_ = base.Sleep(ctx, base.SystemClock{}, throttledPause) // the next page checks the context
			return resp, nil
		case err != nil && resp.ErrorCode == 0 && !errors.Is(err, ErrNoQueueOperations):
			resp.Totals.Uncertain = true
		}
		return resp, err
	}, more)
}
