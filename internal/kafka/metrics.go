package kafka

import (
	"reflect"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// LatencyUnit is the upper bound of the first request latency bucket. Each further bucket is twice
// as wide.
const LatencyUnit = 10 * time.Microsecond

// Reason is why a connection was closed.
type Reason uint8

// Reasons for closing a connection.
const (
	ClosedByClient     Reason = iota
	ClosedIdle                // Limits.IdleTimeout, no first request in time, or librdkafka must look up the controller again
	ClosedSlow                // the client was too slow to send a request or read a response
	ClosedMalformed           // malformed or unsupported request
	ClosedNoMemory            // Limits.MemoryBytes or MemoryBytesPerAddr
	ClosedTLS                 // the TLS handshake failed
	ClosedLimit               // rejected by Limits.Connections or ConnectionsPerAddr
	ClosedUnsaid              // an acks=0 Produce, which has no response, failed
	ClosedListener            // the listener was closed
	ClosedNetwork             // a read or write failed
	ClosedByOurFailure        // a handler panicked
	ClosedLate                // a request arrived after its client had abandoned it
	ClosedLogin               // authentication failed, expired or was revoked
	reasons
)

var reasonNames = [reasons]string{"client", "idle", "slow", "malformed", "memory", "tls", "limit", "acks0", "listener", "network", "internal", "late", "login"}

// String returns a one-word name for the reason.
func (r Reason) String() string { return reasonNames[r] }

// Meter collects listener metrics. Several listeners may share a Meter. The zero value is ready to
// use.
type Meter struct {
	accepted          atomic.Int64
	bytesIn, bytesOut atomic.Int64
	denied            atomic.Int64
	throttled         atomic.Int64 // nanoseconds
	closed            [reasons]atomic.Int64
	apis              [apiKeys]apiMeter // by key
}

// apiKeys is greater than every supported API key.
const apiKeys = 93

type apiMeter struct {
	requests, errors atomic.Int64
	latency          base.Histogram
}

// observe records a completed request.
func (m *apiMeter) observe(took time.Duration, failed bool) {
	m.requests.Add(1)
	if failed {
		m.errors.Add(1)
	}
	m.latency.Observe(int64(took), int64(LatencyUnit))
}

// Metrics is a snapshot of a [Meter].
type Metrics struct {
	Accepted          int64
	BytesIn, BytesOut int64
	// Throttled is the total time for which quotas paused reading from connections.
	Throttled time.Duration
	// Closed counts closed connections by reason.
	Closed map[string]int64
	// Denied counts authorization failures.
	Denied int64
	// APIs lists the APIs that received requests, in key order.
	APIs []APIMetrics
}

// APIMetrics holds the request metrics of one API.
type APIMetrics struct {
	Name string
	// Requests counts completed requests, and Errors those with an error code anywhere in the
	// response.
	Requests, Errors int64
	// Latency is a histogram of the time from reading a request to writing its response; see
	// [LatencyUnit] for the buckets. LatencySum is the sum in nanoseconds.
	Latency    [base.HistogramBuckets]int64
	LatencySum int64
}

// Read returns a snapshot of the metrics.
func (m *Meter) Read() Metrics {
	out := Metrics{Accepted: m.accepted.Load(), BytesIn: m.bytesIn.Load(), BytesOut: m.bytesOut.Load(),
		Denied: m.denied.Load(), Throttled: time.Duration(m.throttled.Load()), Closed: make(map[string]int64, reasons)}
	for r := range reasons {
		out.Closed[r.String()] = m.closed[r].Load()
	}
	for key := range m.apis {
		a := &m.apis[key]
		if n := a.requests.Load(); n > 0 {
			one := APIMetrics{Name: kmsg.Key(key).Name(), Requests: n, Errors: a.errors.Load()}
			one.Latency, one.LatencySum = a.latency.Read()
			out.APIs = append(out.APIs, one)
		}
	}
	return out
}

// Usage is a server's current resource usage.
type Usage struct {
	Connections            int
	RequestBytes           int64 // part of Limits.MemoryBytes used for requests
	AnswerBytes            int64 // part of Limits.MemoryBytes used for responses
	FetchSessions          int
	FetchSessionPartitions int
}

// Usage returns the server's current resource usage.
func (s *Server) Usage() Usage {
	u := Usage{RequestBytes: s.requests.used() + s.requests.overdrafts.lent.Load(), AnswerBytes: s.responses.used()}
	u.FetchSessions, u.FetchSessionPartitions = s.sessions.count()
	s.mu.Lock()
	u.Connections = len(s.conns)
	s.mu.Unlock()
	return u
}

// hasError reports whether a response contains an error code. It walks the whole response, so use
// it only for small ones.
func hasError(resp kmsg.Response) bool {
	return resp != nil && anyError(reflect.ValueOf(resp).Elem())
}

// setError sets a response's top-level error code and reports whether the response has that field.
func setError(resp kmsg.Response, code kafkatype.Code) bool {
	f := reflect.ValueOf(resp).Elem().FieldByName("ErrorCode")
	if !f.IsValid() {
		return false
	}
	f.SetInt(int64(code))
	return true
}

var int16Type = reflect.TypeFor[int16]()

func anyError(v reflect.Value) bool {
	t := v.Type()
	for i := range v.NumField() {
		switch f := v.Field(i); f.Kind() {
		case reflect.Int16:
			if f.Int() == 0 || f.Type() != int16Type {
				continue
			}
			if name := t.Field(i).Name; name == "ErrorCode" || name == "AcknowledgeErrorCode" {
				return true
			}
		case reflect.Slice:
			if f.Type().Elem().Kind() != reflect.Struct {
				continue
			}
			for j := range f.Len() {
				if anyError(f.Index(j)) {
					return true
				}
			}
		}
	}
	return false
}

// largeResponseAPIs are the APIs whose responses can cover the whole cluster and are too large for
// hasError. failed still detects their errors for requested resources that do not exist.
var largeResponseAPIs = []kmsg.Key{kmsg.Metadata, kmsg.DescribeTopicPartitions, kmsg.DescribeLogDirs, kmsg.DescribeConfigs, kmsg.DescribeProducers}

func failed(key kmsg.Key, resp kmsg.Response) bool {
	if !slices.Contains(largeResponseAPIs, key) {
		return hasError(resp)
	}
	switch resp := resp.(type) {
	case *kmsg.MetadataResponse:
		return slices.ContainsFunc(resp.Topics, func(t kmsg.MetadataResponseTopic) bool { return t.ErrorCode != 0 })
	case *kmsg.DescribeTopicPartitionsResponse:
		return slices.ContainsFunc(resp.Topics, func(t kmsg.DescribeTopicPartitionsResponseTopic) bool { return t.ErrorCode != 0 })
	case *kmsg.DescribeLogDirsResponse:
		return resp.ErrorCode != 0 || slices.ContainsFunc(resp.Dirs, func(d kmsg.DescribeLogDirsResponseDir) bool { return d.ErrorCode != 0 })
	case *kmsg.DescribeConfigsResponse:
		return slices.ContainsFunc(resp.Resources, func(r kmsg.DescribeConfigsResponseResource) bool { return r.ErrorCode != 0 })
	case *kmsg.DescribeProducersResponse:
		return slices.ContainsFunc(resp.Topics, func(t kmsg.DescribeProducersResponseTopic) bool {
			return slices.ContainsFunc(t.Partitions, func(p kmsg.DescribeProducersResponseTopicPartition) bool { return p.ErrorCode != 0 })
		})
	}
	return false
}
