// Package mirrorprom exports the status of mirrors as Prometheus metrics:
//
//	prometheus.MustRegister(mirrorprom.NewCollector(up, down))
//
// docs/reference/metrics.md lists the metrics, and docs/how-to/dashboard.md has alerts for them.
package mirrorprom

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/leatlog/leat/mirror"
)

var (
	active   = describe("active", "1 while this process copies the records, and 0 while it is a standby, joining or stopped.")
	records  = describe("records_total", "Records copied to the target.")
	bytes    = describe("bytes_total", "Bytes of keys, values and headers copied to the target, before compression.")
	skipped  = describe("skipped_records_total", "Records that Map dropped, or that came from the target topic.")
	failures = describe("failures_total", "Failed attempts of a mirror, which it retries.")

	lag              = describe("lag_records", "Source offsets that are not copied. Absent while the lag of a partition is unknown.", "topic")
	unknown          = describe("lag_unknown_partitions", "Source partitions whose lag is unknown; 1 if the partitions are unknown.", "topic")
	failing          = describe("failing_partitions", "Source partitions with an error; 1 if the partitions are unknown because of one.", "topic")
	lastCopy         = describe("last_copy_timestamp_seconds", "When the target last acknowledged a record. Absent before the first one.", "topic")
	lost             = describe("lost_records", "Offsets that the source deleted before they were copied, since the mirror's group was reset. Absent if unknown.", "topic")
	deletionsMissing = describe("deletions_missing_partitions", "Source partitions in which compaction may have removed tombstones before they were copied. Absent if unknown.", "topic")
)

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("leat_mirror_"+name, help, append([]string{"mirror"}, labels...), nil)
}

// Collector is a prometheus.Collector for mirrors. A scrape sends no request to their brokers.
type Collector struct{ mirrors []*mirror.Mirror }

var _ prometheus.Collector = (*Collector)(nil)

// NewCollector returns a collector for mirrors, which must have different names. A registry accepts one Collector.
func NewCollector(mirrors ...*mirror.Mirror) *Collector {
	return &Collector{slices.DeleteFunc(slices.Clone(mirrors), func(m *mirror.Mirror) bool { return m == nil })}
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{active, records, bytes, skipped, failures, lag, unknown, failing, lastCopy, lost, deletionsMissing} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	for _, m := range c.mirrors {
		s := m.Status()
		out <- prometheus.MustNewConstMetric(active, prometheus.GaugeValue, oneIf(s.Role == mirror.Active), s.Name)
		for d, n := range map[*prometheus.Desc]int64{records: s.Records, bytes: s.Bytes, skipped: s.Skipped, failures: s.Failures} {
			out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), s.Name)
		}
		topics := make(map[string]map[*prometheus.Desc]float64)
		unread := make(map[string]bool) // topics with a partition whose committed state is unknown
		for _, p := range s.Partitions {
			if topics[p.Topic] == nil {
				topics[p.Topic] = make(map[*prometheus.Desc]float64)
			}
			unread[p.Topic] = unread[p.Topic] || p.Offset < 0
			sums := topics[p.Topic]
			sums[lag] += float64(p.Lag)
			sums[unknown] += oneIf(p.Lag < 0)
			sums[failing] += oneIf(p.Err != nil)
			sums[lost] += float64(p.Lost)
			sums[deletionsMissing] += oneIf(p.DeletionsMissing)
			if !p.LastCopy.IsZero() {
				sums[lastCopy] = max(sums[lastCopy], float64(p.LastCopy.UnixMilli())/1000)
			}
		}
		for topic, sums := range topics {
			if sums[unknown] > 0 {
				delete(sums, lag)
			}
			for d, value := range sums {
				if (d == lost || d == deletionsMissing) && value == 0 && unread[topic] {
					continue
				}
				out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, s.Name, topic)
			}
		}
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
