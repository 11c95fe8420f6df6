package leatprom

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base/buildinfo"
)

// DefaultPartitionLimit is the default number of partitions for which a Collector exports
// per-partition metrics.
const DefaultPartitionLimit = 1000

// Option configures a Collector.
type Option func(*Collector)

// WithPartitionLimit limits the number of partitions with per-partition metrics, which are four
// time series each. Topics are considered in name order. A topic whose partitions do not all fit is
// skipped, and its partitions are counted in leat_partitions_omitted.
//
// Zero disables per-partition metrics, and a negative n removes the limit. The default is
// DefaultPartitionLimit.
func WithPartitionLimit(n int) Option { return func(c *Collector) { c.limit = n } }

// WithTopics restricts per-partition metrics to the topics for which want returns true. The
// function may be called concurrently. The default is all topics, including internal ones. Excluded
// topics do not count toward leat_partitions_omitted.
func WithTopics(want func(topic string) bool) Option { return func(c *Collector) { c.want = want } }

// WithGroupLag exports consumer lag by group and topic, and the depth of each queue. Both are off by
// default. It covers the groups for which want returns true, or all groups if want is nil. The
// function may be called concurrently. At most limit groups are exported, in name order; the rest are
// counted in leat_groups_omitted.
//
// Prometheus' text format cannot escape most control characters. A group name that has one, or that
// begins with a double quote, is exported as a Go string literal.
//
// Every scrape reads each group's offsets, which in a cluster involves requests to other nodes.
// Results that do not arrive within 5 s are left out and counted in leat_collect_errors_total.
func WithGroupLag(limit int, want func(group string) bool) Option {
	return func(c *Collector) { c.groups, c.groupLimit, c.wantGroup = true, limit, want }
}

// WithCertificateExpiry exports when the program's TLS certificates expire. expiry returns the times
// by file name, or by any other name. It is called at every scrape, and may be called concurrently.
func WithCertificateExpiry(expiry func() map[string]time.Time) Option {
	return func(c *Collector) { c.expiry = expiry }
}

// Collector exports the metrics of a Log. It is safe for concurrent use. After the Log is closed,
// it exports the metrics that are still available.
type Collector struct {
	log    *leat.Log
	limit  int
	want   func(topic string) bool
	errors atomic.Int64
	build  prometheus.Metric
	expiry func() map[string]time.Time

	groups     bool
	groupLimit int
	wantGroup  func(group string) bool
}

var _ prometheus.Collector = (*Collector)(nil)

// NewCollector returns a Collector for log. The caller must register it.
func NewCollector(log *leat.Log, opts ...Option) *Collector {
	version, commit := buildinfo.Read()
	c := &Collector{log: log, limit: DefaultPartitionLimit, build: prometheus.MustNewConstMetric(buildInfo.desc, buildInfo.kind, 1, version, commit)}
	for _, o := range opts {
		if o != nil {
			o(c)
		}
	}
	return c
}

// Describe sends the descriptors of all metrics that Collect can send.
func (c *Collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range slices.Concat(logMetrics, clusterMetrics, backupMetrics, dialMetrics) {
		out <- d.desc
	}
	out <- restorable.desc
	out <- verified.desc
	out <- interrupted.desc
	out <- lastBackup.desc
	out <- backupPeriod.desc
	out <- proposalErrors.desc
	for i := range partitionMetrics {
		out <- partitionMetrics[i].desc
	}
	for i := range apiMetrics {
		out <- apiMetrics[i].desc
	}
	if c.groups {
		out <- groupLag.desc
		out <- queueJobs.desc
		out <- queueRetrying.desc
		out <- queuePaused.desc
		out <- queueWorkers.desc
		out <- queueOldest.desc
		out <- queueDeadLetters.desc
		out <- groupsOmitted.desc
	}
	if c.expiry != nil {
		out <- certificateExpiry.desc
	}
	for _, d := range []descriptor{aggregateLag, aggregateProgress, aggregateFailed, aggregateProcesses, aggregateSkipped, aggregateLate} {
		out <- d.desc
	}
	out <- buildInfo.desc
	out <- alerts.desc
	out <- diskFree.desc
	out <- diskCapacity.desc
	out <- closed.desc
	out <- omitted.desc
	out <- collectErrors.desc
}

// Collect sends the Log's current metrics. It takes a few microseconds, plus a few for each
// partition with per-partition metrics. In a cluster, each node exports only the partitions it
// stores; only aggregates and [WithGroupLag] make it contact other nodes.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	m := c.log.Metrics()
	for i := range logMetrics {
		d := &logMetrics[i]
		if m.Dial.Dialed && !isOfClients(d.name) {
			continue
		}
		if d.histogram != nil {
			out <- histogram(d.desc, d.histogram(&m))
			continue
		}
		out <- prometheus.MustNewConstMetric(d.desc, d.kind, d.value(&m))
	}
	out <- c.build
	out <- prometheus.MustNewConstMetric(alerts.desc, alerts.kind, float64(len(c.log.Alerts())))
	if m.Storage.CapacityBytes > 0 {
		out <- prometheus.MustNewConstMetric(diskFree.desc, diskFree.kind, float64(m.Storage.FreeBytes))
		out <- prometheus.MustNewConstMetric(diskCapacity.desc, diskCapacity.kind, float64(m.Storage.CapacityBytes))
	}
	if c.expiry != nil {
		for file, at := range c.expiry() {
			out <- prometheus.MustNewConstMetric(certificateExpiry.desc, certificateExpiry.kind, float64(at.Unix()), strings.ToValidUTF8(file, "?"))
		}
	}
	if m.Cluster.NodeID != 0 {
		collectCluster(&m, out)
	}
	c.collectBackups(&m, out)
	for i := range m.Kafka.APIs {
		a := &m.Kafka.APIs[i]
		for j := range apiMetrics {
			d := &apiMetrics[j]
			if d.histogram != nil {
				out <- histogram(d.desc, d.histogram(a), a.Name)
				continue
			}
			out <- prometheus.MustNewConstMetric(d.desc, d.kind, float64(d.value(a)), a.Name)
		}
	}
	for reason, n := range m.Kafka.Closed {
		out <- prometheus.MustNewConstMetric(closed.desc, closed.kind, float64(n), reason)
	}
	if c.groups {
		c.collectGroups(out)
	}
	c.collectAggregates(out)
	left := 0
	if m.Dial.Dialed { // it stores no partitions
		for _, d := range dialMetrics {
			out <- prometheus.MustNewConstMetric(d.desc, d.kind, d.value(&m))
		}
	} else {
		left = c.collectPartitions(out)
	}
	out <- prometheus.MustNewConstMetric(omitted.desc, omitted.kind, float64(left))
	out <- prometheus.MustNewConstMetric(collectErrors.desc, collectErrors.kind, float64(c.errors.Load()))
}

// collectBackups sends the metrics of the continuous backup or of the cluster's, if there is one.
func (c *Collector) collectBackups(m *leat.Metrics, out chan<- prometheus.Metric) {
	if m.Remote.Backup {
		for i := range backupMetrics {
			d := &backupMetrics[i]
			out <- prometheus.MustNewConstMetric(d.desc, d.kind, d.value(m))
		}
	}
	timestamp := func(d descriptor, t time.Time) {
		if !t.IsZero() {
			out <- prometheus.MustNewConstMetric(d.desc, d.kind, float64(t.UnixMilli())/1000)
		}
	}
	timestamp(restorable, m.Remote.Restorable)
	timestamp(verified, m.Remote.Verified)
	if m.Remote.BackupInterrupted {
		out <- prometheus.MustNewConstMetric(interrupted.desc, interrupted.kind, 1)
	}
	info, _ := c.log.ClusterInfo(context.Background()) // zero if the Log is standalone or closed
	timestamp(lastBackup, info.LastBackup)
	if info.BackupPeriod > 0 {
		out <- prometheus.MustNewConstMetric(backupPeriod.desc, backupPeriod.kind, info.BackupPeriod.Seconds())
	}
}

// collectCluster sends the metrics of a cluster node.
func collectCluster(m *leat.Metrics, out chan<- prometheus.Metric) {
	for i := range clusterMetrics {
		d := &clusterMetrics[i]
		out <- prometheus.MustNewConstMetric(d.desc, d.kind, d.value(m))
	}
	for _, e := range []struct {
		label string
		n     int64
	}{{"busy", m.Cluster.ProposalsBusy}, {"dropped", m.Cluster.ProposalsDropped}, {"timeout", m.Cluster.ProposalsTimedOut}} {
		out <- prometheus.MustNewConstMetric(proposalErrors.desc, proposalErrors.kind, float64(e.n), e.label)
	}
}

// collectPartitions sends the per-partition metrics and returns the number of partitions omitted by
// the limit.
func (c *Collector) collectPartitions(out chan<- prometheus.Metric) (left int) {
	ctx := context.Background()
	topics, err := c.log.Topics(ctx)
	if err != nil {
		return 0 // the Log is closed
	}
	shown := 0
	for i := range topics {
		name, n := topics[i].Name, topics[i].Config.Partitions
		if c.want != nil && !c.want(name) {
			continue
		}
		if c.limit >= 0 && shown+n > c.limit {
			left += n
			continue
		}
		t, err := c.log.Topic(ctx, name)
		if err != nil {
			continue // the topic was deleted concurrently
		}
		infos, err := t.StoredPartitionInfos(ctx)
		if err != nil {
			c.errors.Add(1)
		}
		shown += len(infos)
		for j := range infos {
			info := &infos[j]
			labels := []string{name, strconv.Itoa(int(info.Partition))}
			for k := range partitionMetrics {
				d := &partitionMetrics[k]
				out <- prometheus.MustNewConstMetric(d.desc, d.kind, d.value(info), labels...)
			}
		}
	}
	return left
}

const (
	// groupsTimeout limits how long a scrape waits for group offsets, which may be on other nodes.
	groupsTimeout = 5 * time.Second
	// groupTimeout is the part of it after which unavailable coordinators and partitions are unknown,
	// so that time is left for the others.
	groupTimeout = 2 * time.Second
	// parallelGroupsMax limits the groups and queues that a scrape describes at a time.
	parallelGroupsMax = 16
)

func (c *Collector) collectAggregates(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), groupTimeout)
	defer cancel()
	all, err := c.log.Aggregates(ctx)
	if err != nil && !errors.Is(err, leat.ErrClosed) {
		c.errors.Add(1)
	}
	for _, a := range all {
		known := func(d descriptor, value float64) {
			if value >= 0 {
				out <- prometheus.MustNewConstMetric(d.desc, d.kind, value, a.Name, strconv.Itoa(a.Version))
			}
		}
		known(aggregateLag, float64(a.Lag))
		known(aggregateProgress, a.Progress)
		known(aggregateFailed, float64(flag(a.Failure != "")))
		known(aggregateProcesses, float64(a.Processes))
		known(aggregateSkipped, float64(a.Skipped))
		known(aggregateLate, float64(a.Late))
	}
}

// collectGroups sends the metrics of each consumer group and queue.
func (c *Collector) collectGroups(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), groupsTimeout)
	defer cancel()
	listing, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	groups, err := c.log.Groups(listing)
	if err != nil && !errors.Is(err, leat.ErrClosed) {
		c.errors.Add(1)
	}
	count := func(err error) {
		// A concurrently deleted group is not an error. It is also looked up as a queue.
		if err != nil && !errors.Is(err, leat.ErrUnknownGroup) && !errors.Is(err, leat.ErrNoQueues) {
			c.errors.Add(1)
		}
	}
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, parallelGroupsMax)
	shown, left := 0, 0
	for i := range groups {
		name := groups[i].Group
		if c.wantGroup != nil && !c.wantGroup(name) {
			continue
		}
		if shown >= c.groupLimit {
			left++
			continue
		}
		shown++
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			err := c.collectLag(ctx, name, out)
			if errors.Is(err, leat.ErrUnknownGroup) { // a queue
				err = c.collectQueue(ctx, name, out)
			}
			count(err)
		})
	}
	out <- prometheus.MustNewConstMetric(groupsOmitted.desc, groupsOmitted.kind, float64(left))
}

// collectLag omits the topics in which the lag of a partition is unknown.
func (c *Collector) collectLag(ctx context.Context, group string, out chan<- prometheus.Metric) error {
	ctx, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	lags, err := c.log.GroupLag(ctx, group)
	for len(lags) > 0 { // lags is sorted by topic
		topic, sum, known := lags[0].Topic, int64(0), true
		for len(lags) > 0 && lags[0].Topic == topic {
			sum, known = sum+lags[0].Lag, known && lags[0].Lag >= 0
			lags = lags[1:]
		}
		if known {
			out <- prometheus.MustNewConstMetric(groupLag.desc, groupLag.kind, float64(sum), groupLabel(group), topic)
		}
	}
	return err
}

// collectQueue omits the series whose values are unknown.
func (c *Collector) collectQueue(ctx context.Context, group string, out chan<- prometheus.Metric) error {
	ctx, cancel := context.WithTimeout(ctx, groupTimeout)
	defer cancel()
	q, err := c.log.DescribeQueue(ctx, group)
	label := groupLabel(group)
	for state, n := range map[string]int64{"ready": q.Ready, "in_flight": q.InFlight, "delayed": q.Delayed, "blocked": q.Blocked, "dead": q.Dead} {
		if n >= 0 {
			out <- prometheus.MustNewConstMetric(queueJobs.desc, queueJobs.kind, float64(n), label, state)
		}
	}
	if !q.Oldest.IsZero() {
		out <- prometheus.MustNewConstMetric(queueOldest.desc, queueOldest.kind, float64(q.Oldest.UnixMilli())/1000, label)
	}
	known := func(desc *prometheus.Desc, n int64) {
		if n >= 0 {
			out <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(n), label)
		}
	}
	known(queueDeadLetters.desc, q.DeadLetters)
	known(queueRetrying.desc, q.Retrying)
	known(queueWorkers.desc, int64(q.Workers))
	if q.Config.Paused {
		known(queuePaused.desc, 1)
	} else if err == nil {
		known(queuePaused.desc, 0)
	}
	return err
}

// groupLabel returns a label value that cannot control a terminal. Distinct names get distinct values,
// because a duplicate series would fail the whole scrape.
func groupLabel(name string) string {
	if strings.HasPrefix(name, `"`) || strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsGraphic(r) }) {
		return strconv.QuoteToGraphic(name)
	}
	return name
}

func histogram(desc *prometheus.Desc, h leat.Histogram, labels ...string) prometheus.Metric {
	buckets := make(map[float64]uint64, len(h.Buckets))
	for _, b := range h.Buckets {
		buckets[b.UpperBound] = uint64(b.Count)
	}
	return prometheus.MustNewConstHistogram(desc, uint64(h.Count), h.Sum, buckets, labels...)
}
