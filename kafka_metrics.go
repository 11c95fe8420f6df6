package leat

import (
	"time"

	"github.com/leatlog/leat/kafka"
)

// KafkaMetrics describes all Kafka listeners combined, including closed ones.
type KafkaMetrics struct {
	// Connections is the number of open connections. Accepted counts all accepted connections.
	Connections int
	Accepted    int64
	// Closed counts closed connections by reason: client, idle, slow, malformed, memory, tls, limit
	// (never served), acks0, listener, network, internal, late, and login (authentication failed or
	// expired).
	Closed map[string]int64
	// BytesIn and BytesOut count the connections' traffic, excluding TLS overhead.
	BytesIn, BytesOut int64
	// Throttled is the total time that connections were throttled for exceeding their quotas. Each
	// delay is added when it ends.
	Throttled time.Duration
	// RequestBytes and AnswerBytes are the parts of KafkaLimits.MemoryBytes currently used by
	// requests and responses.
	RequestBytes, AnswerBytes int64
	// FetchSessions and FetchSessionPartitions count the cached fetch sessions and their
	// partitions.
	FetchSessions          int
	FetchSessionPartitions int
	// APIs lists the Kafka APIs that have been requested, ordered by API key.
	APIs []KafkaAPIMetrics
}

// KafkaAPIMetrics describes the requests of one Kafka API.
type KafkaAPIMetrics struct {
	Name string
	// Requests counts completed requests. Errors counts responses with any error code, including
	// per-partition errors.
	Requests, Errors int64
	// Latency is the time in seconds from reading a request to writing its response. It includes
	// the time that a Fetch waits for records and a JoinGroup waits for other members.
	Latency Histogram
}

// kafkaMeter returns the meter shared by all listeners, creating it on first use.
func (l *Log) kafkaMeter() *kafka.Meter {
	if l.metrics.kafka.Load() == nil {
		l.metrics.kafka.CompareAndSwap(nil, new(kafka.Meter))
	}
	return l.metrics.kafka.Load()
}

// countKafka fills in the listeners' counters. Each listener adds its own gauges.
func (m *KafkaMetrics) countKafka(meter *kafka.Meter) {
	if meter == nil {
		return
	}
	k := meter.Read()
	m.Accepted, m.BytesIn, m.BytesOut, m.Throttled, m.Closed = k.Accepted, k.BytesIn, k.BytesOut, k.Throttled, k.Closed
	latency := newHistogram(int64(kafka.LatencyUnit), 1e-9)
	for _, a := range k.APIs {
		m.APIs = append(m.APIs, KafkaAPIMetrics{Name: a.Name, Requests: a.Requests, Errors: a.Errors, Latency: latency(a.Latency, a.LatencySum)})
	}
}

func (s *kafkaServer) count(m *Metrics) {
	u := s.server.Usage()
	m.Kafka.Connections += u.Connections
	m.Kafka.RequestBytes += u.RequestBytes
	m.Kafka.AnswerBytes += u.AnswerBytes
	m.Kafka.FetchSessions += u.FetchSessions
	m.Kafka.FetchSessionPartitions += u.FetchSessionPartitions
}
