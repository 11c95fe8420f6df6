package kafka

import (
	"cmp"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/wire/properties"
)

// Limits corresponds to leat.KafkaLimits, which documents the fields.
type Limits struct {
	Connections            int
	ConnectionsPerAddr     int
	RequestBytes           int
	FetchBytes             int
	InFlight               int
	MemoryBytes            int64
	MemoryBytesPerAddr     int64
	FetchSessions          int
	FetchSessionPartitions int
	ShareSessions          int
	IdleTimeout            time.Duration
	RequestTimeout         time.Duration
}

func (l Limits) withDefaults() Limits {
	l.Connections = cmp.Or(l.Connections, 10_000)
	l.ConnectionsPerAddr = cmp.Or(l.ConnectionsPerAddr, 5_000)
	l.RequestBytes = cmp.Or(l.RequestBytes, 100<<20)
	l.FetchBytes = cmp.Or(l.FetchBytes, 16<<20)
	l.InFlight = cmp.Or(l.InFlight, 16)
	l.FetchSessions = cmp.Or(l.FetchSessions, 1_000)
	l.FetchSessionPartitions = cmp.Or(l.FetchSessionPartitions, 200_000)
	l.ShareSessions = cmp.Or(l.ShareSessions, 2_000)
	l.MemoryBytes = cmp.Or(l.MemoryBytes, max(256<<20, int64(l.RequestBytes), int64(l.FetchBytes)))
	l.MemoryBytesPerAddr = cmp.Or(l.MemoryBytesPerAddr, max(l.MemoryBytes/2, int64(l.RequestBytes), int64(l.FetchBytes)))
	l.IdleTimeout = cmp.Or(l.IdleTimeout, 10*time.Minute)
	l.RequestTimeout = cmp.Or(l.RequestTimeout, 30*time.Second)
	return l
}

// LimitError reports an invalid field of [Limits] and the rule that it violates.
type LimitError struct{ Field, Rule string }

// Error returns a message with the field and the rule.
func (e *LimitError) Error() string {
	if flag := properties.FlagOf("KafkaLimits." + e.Field); flag != "" {
		return fmt.Sprintf("kafka: Limits.%s (%s) %s", e.Field, flag, e.Rule)
	}
	return fmt.Sprintf("kafka: Limits.%s %s", e.Field, e.Rule)
}

// validate checks limits to which the defaults have been applied.
func (l Limits) validate() error {
	switch {
	case l.Connections < 1:
		return &LimitError{"Connections", "must be at least 1"}
	case l.ConnectionsPerAddr < 1:
		return &LimitError{"ConnectionsPerAddr", "must be at least 1"}
	case l.RequestBytes < 1<<10 || l.RequestBytes > 1<<30:
		return &LimitError{"RequestBytes", "must be from 1 KiB to 1 GiB"}
	case l.FetchBytes < 1 || l.FetchBytes > 1<<30:
		return &LimitError{"FetchBytes", "must be from 1 to 1 GiB"}
	case l.InFlight < 1 || l.InFlight > 10_000:
		return &LimitError{"InFlight", "must be from 1 to 10,000"}
	case l.MemoryBytes < int64(max(l.RequestBytes, l.FetchBytes)):
		return &LimitError{"MemoryBytes", "must be at least RequestBytes (--max-request-bytes) and FetchBytes (--max-fetch-bytes)"}
	case l.MemoryBytesPerAddr < int64(max(l.RequestBytes, l.FetchBytes)) || l.MemoryBytesPerAddr > l.MemoryBytes:
		return &LimitError{"MemoryBytesPerAddr", "must be at least RequestBytes and FetchBytes, and at most MemoryBytes"}
	case l.FetchSessions < 1 || l.FetchSessions > 1_000_000:
		return &LimitError{"FetchSessions", "must be from 1 to 1,000,000"}
	case l.FetchSessionPartitions < 1:
		return &LimitError{"FetchSessionPartitions", "must be at least 1"}
	case l.ShareSessions < 1 || l.ShareSessions > 1_000_000:
		return &LimitError{"ShareSessions", "must be from 1 to 1,000,000"}
	case l.IdleTimeout < 0:
		return &LimitError{"IdleTimeout", "must be positive"}
	case l.RequestTimeout < 0:
		return &LimitError{"RequestTimeout", "must be positive"}
	}
	return nil
}
