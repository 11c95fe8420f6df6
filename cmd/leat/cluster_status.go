package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// clusterStatus is the JSON output of cluster status.
type clusterStatus struct {
	Cluster         string                 `json:"cluster"`          // "" if the brokers do not report it
	Controller      int32                  `json:"controller"`       // -1 if there is none
	Quorum          bool                   `json:"quorum"`           // if false, the other fields are the last known state
	MetadataVoters  []int32                `json:"metadata_voters"`  // null if unknown
	MetadataVersion *int                   `json:"metadata_version"` // null if unknown
	Brokers         []brokerStatus         `json:"brokers"`
	Topics          int                    `json:"topics"` // including internal topics
	Partitions      int                    `json:"partitions"`
	UnderReplicated []unhealthyPartition   `json:"under_replicated"`
	WithoutLeader   []unhealthyPartition   `json:"without_leader"`
	OneReplica      int                    `json:"one_replica"` // partitions with a single replica
	Hidden          *wire.HiddenPartitions `json:"hidden"`      // partitions that the user may not describe, which the other fields omit; null if unknown
	ShardBytes      map[uint64]int64       `json:"shard_bytes"` // the size of one replica, for the shards whose size is known
	Transfers       []adminclient.Transfer `json:"transfers"`
	LastBackup      *properties.Backup     `json:"last_backup"` // of leat cluster backup to a bucket; null if none is reported
	Alerts          []string               `json:"troubles"`    // alerts: corruption, dead nodes and their repair, backups
	Unknown         []string               `json:"unknown"`     // what could not be determined, and why

	failed    error                        // the first fault that added to Unknown
	health    map[int32]adminclient.Health // of the brokers that have responded
	outage    adminclient.Outage
	uncounted bool // topics may be hidden, and Hidden does not count them
}

type brokerStatus struct {
	ID          int32   `json:"id"`
	Address     string  `json:"address"`
	Rack        *string `json:"rack"`
	Leaders     int     `json:"leaders"`
	Replicas    int     `json:"replicas"`
	Bytes       *int64  `json:"bytes"`       // null if unknown
	Draining    *bool   `json:"draining"`    // null if the brokers do not report it
	Down        bool    `json:"down"`        // fenced, or unreachable in a cluster without a quorum
	Unreachable bool    `json:"unreachable"` // not fenced, but it did not respond to this command

	Version    *string `json:"version"`     // of leat; null if unknown, as for 0.5.0 and earlier
	ShardsLeft *int    `json:"shards_left"` // of a draining node, and otherwise null; at 0 it can be removed
	DrainWait  string  `json:"drain_wait"`  // why a draining node is not empty yet

	Remote *adminclient.Remote `json:"remote"` // null if the broker reports no bucket
}

type unhealthyPartition struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Leader    int32   `json:"leader"` // -1 if there is none
	Replicas  []int32 `json:"replicas"`
	InSync    []int32 `json:"in_sync"`
}

func (a *app) clusterStatusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show brokers and their versions, unhealthy partitions, drains and replica transfers",
		Args:  cobra.NoArgs,
	}
	cmd.RunE = a.withClient(func(ctx context.Context, client *kgo.Client, _ []string) error {
		step := a.client.timeout / statusSteps
		v, err := adminclient.DescribeCluster(ctx, client, step, step)
		if err != nil {
			return err
		}
		s := newClusterStatus(v)
		s.addDetails(ctx, client, step)
		s.addFenced(ctx, v, step)
		s.addOutage(ctx, v, step)
		s.addVersions()
		s.addDrains(ctx, v, step)
		s.addAggregates(ctx, client, v, step)
		return cmp.Or(a.Print(s, s.write), s.err())
	})
	return cmd
}

// err returns an error unless all partitions are known to be available.
func (s *clusterStatus) err() error {
	offline := len(s.WithoutLeader)
	if s.Hidden != nil {
		offline += s.Hidden.WithoutLeader
	}
	const hint = "start the nodes that are down, or repair the network between them"
	switch {
	case !s.Quorum:
		return cli.Hintf(errors.New("the cluster has no quorum: no reachable broker knows a controller"), hint)
	case offline > 0:
		return cli.Hintf(fmt.Errorf("%d partitions have no leader", offline), hint)
	}
	return annotate(s.failed, "", "the status is incomplete")
}

// statusSteps divides --timeout among the steps of cluster status, so that a broker that hangs
// leaves time to report it.
const statusSteps = 5

func newClusterStatus(v *adminclient.Cluster) *clusterStatus {
	s := &clusterStatus{Cluster: wire.String(v.ClusterID), Controller: v.ControllerID, Quorum: v.Quorum(), Hidden: v.Hidden, Topics: len(v.Topics),
		UnderReplicated: []unhealthyPartition{}, WithoutLeader: []unhealthyPartition{}, Transfers: []adminclient.Transfer{}, Alerts: []string{}, Unknown: []string{},
		ShardBytes: make(map[uint64]int64), health: make(map[int32]adminclient.Health)}
	for _, t := range v.Topics {
		name := wire.String(t.Topic)
		if t.ErrorCode != 0 || len(t.Partitions) == 0 {
			s.addUnknown(cmp.Or(kerr.ErrorForCode(t.ErrorCode), adminclient.ErrNoResult), "partitions of topic %q", name)
		}
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 && len(p.Replicas) == 0 {
				s.addUnknown(kerr.ErrorForCode(p.ErrorCode), "replicas of topic %q partition %d", name, p.Partition)
			}
			s.count(unhealthyPartition{name, p.Partition, p.Leader, cli.NonNil(p.Replicas), cli.NonNil(p.ISR)})
		}
	}
	for _, list := range [][]unhealthyPartition{s.UnderReplicated, s.WithoutLeader} {
		slices.SortFunc(list, func(a, b unhealthyPartition) int {
			return base.TopicPartition{Topic: a.Topic, Partition: a.Partition}.Compare(base.TopicPartition{Topic: b.Topic, Partition: b.Partition})
		})
	}
	if h := s.Hidden; h != nil && h.UnderReplicated+h.WithoutLeader > 0 {
		s.addUnknown(kerr.TopicAuthorizationFailed, "which hidden partitions are under-replicated (%d) or have no leader (%d)", h.UnderReplicated, h.WithoutLeader)
	}
	if n := s.Partitions - len(s.WithoutLeader); !s.Quorum && n > 0 {
		s.addUnknown(errors.New("no quorum"), "whether %d more partitions have a leader", n)
	}
	for _, n := range v.Nodes() {
		s.addBroker(v, n)
		if !v.Down(n.ID) {
			s.addUnknown(v.Unreachable[n.ID], "state of unreachable broker %d", n.ID)
		}
	}
	return s
}

// addUnknown records that err prevented something from being determined. It ignores a nil err.
func (s *clusterStatus) addUnknown(err error, format string, args ...any) {
	if err != nil {
		err = annotate(err, "", format, args...)
		s.Unknown, s.failed = append(s.Unknown, err.Error()), cmp.Or(s.failed, err)
	}
}

// addBroker inserts a broker in the order of ids.
func (s *clusterStatus) addBroker(v *adminclient.Cluster, n adminclient.Node) {
	at, _ := slices.BinarySearchFunc(s.Brokers, n.ID, func(b brokerStatus, id int32) int { return cmp.Compare(b.ID, id) })
	s.Brokers = slices.Insert(s.Brokers, at, brokerStatus{ID: n.ID, Address: fmt.Sprintf("%s:%d", n.Host, n.Port), Rack: n.Rack,
		Leaders: n.Leaders, Replicas: n.Replicas, Down: v.Down(n.ID), Unreachable: v.Unreachable[n.ID] != nil})
}

func (s *clusterStatus) addFenced(ctx context.Context, v *adminclient.Cluster, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	fenced, err := v.Fenced(ctx)
	if errors.Is(err, errors.ErrUnsupported) { // no fault
		s.Unknown = append(s.Unknown, "which brokers are fenced: the brokers do not support DescribeCluster")
		return
	}
	s.addUnknown(err, "which brokers are fenced")
	for _, n := range fenced {
		s.addBroker(v, n)
	}
}

func (s *clusterStatus) addOutage(ctx context.Context, v *adminclient.Cluster, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	visibility := v.Visibility(ctx)
	s.outage = v.Outage(visibility)
	s.uncounted = visibility.Topics != nil && s.Hidden == nil
	if s.uncounted {
		s.addUnknown(visibility.Topics, "whether all partitions are available")
	}
}

// addDetails adds what each reachable node of a leat cluster reports about itself. Other brokers
// have none of these properties.
func (s *clusterStatus) addDetails(ctx context.Context, client *kgo.Client, timeout time.Duration) {
	transfers, health := make([][]adminclient.Transfer, len(s.Brokers)), make([]adminclient.Health, len(s.Brokers))
	sizes, voters := make([]map[uint64]int64, len(s.Brokers)), make([][]int32, len(s.Brokers))
	versions := make([]*int, len(s.Brokers))
	errs := adminclient.EachBroker(ctx, timeout, len(s.Brokers), func(ctx context.Context, i int) error {
		b := &s.Brokers[i]
		if b.Unreachable {
			return nil // already reported
		}
		values, err := adminclient.OwnProperties(ctx, client, b.ID, append([]string{properties.Draining, properties.Transfers, properties.ShardBytes,
			properties.MetadataVoters, properties.MetadataVersion}, adminclient.HealthProperties...)...)
		if err != nil {
			return err
		}
		if value, ok := values[properties.Draining]; ok {
			b.Draining = new(value == "true")
		}
		transfers[i], err = adminclient.TransfersTo(b.ID, values)
		if err != nil {
			return err
		}
		health[i], err = adminclient.ParseHealth(values)
		if err != nil {
			return err
		}
		decode := func(name string, to any) error { return json.Unmarshal([]byte(cmp.Or(values[name], "null")), to) }
		return cmp.Or(decode(properties.ShardBytes, &sizes[i]), decode(properties.MetadataVoters, &voters[i]), decode(properties.MetadataVersion, &versions[i]))
	})
	for i, err := range errs {
		s.addUnknown(err, "alerts and transfers of broker %d", s.Brokers[i].ID)
		s.Transfers, s.Alerts = append(s.Transfers, transfers[i]...), append(s.Alerts, health[i].Alerts...)
		s.Brokers[i].Remote, s.LastBackup = health[i].Remote, adminclient.LaterBackup(s.LastBackup, health[i].LastBackup)
		if err == nil && !s.Brokers[i].Unreachable {
			s.health[s.Brokers[i].ID] = health[i]
		}
		if voters[i] != nil && (s.MetadataVoters == nil || s.Brokers[i].ID == s.Controller) {
			s.MetadataVoters = voters[i]
		}
		if v := versions[i]; v != nil && (s.MetadataVersion == nil || *v > *s.MetadataVersion) {
			s.MetadataVersion = v
		}
	}
	s.addSizes(sizes)
	slices.SortFunc(s.Transfers, func(a, b adminclient.Transfer) int {
		return cmp.Or(cmp.Compare(a.Shard, b.Shard), cmp.Compare(a.To, b.To))
	})
	slices.Sort(s.Alerts)
	s.Alerts = slices.Compact(s.Alerts)
}

// addAggregates adds the failed aggregates. A node reports only those of its own process.
func (s *clusterStatus) addAggregates(ctx context.Context, client *kgo.Client, v *adminclient.Cluster, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	all, err := adminclient.Aggregates(ctx, client, v.Topics, timeout)
	if err != nil { // the exit status is about partitions
		s.Unknown = append(s.Unknown, "whether aggregates have failed: "+err.Error())
	}
	for _, a := range all {
		if a.Failure != "" && !slices.Contains(s.Alerts, a.Notice()) {
			s.Alerts = append(s.Alerts, a.Notice())
		}
	}
}

func (s *clusterStatus) addVersions() {
	for i, b := range s.Brokers {
		if version := adminclient.VersionOf(b.ID, s.health); version != "" {
			s.Brokers[i].Version = &version
		}
	}
}

// addDrains adds the drain state of each node of a leat cluster. It asks the source of the metadata, because a draining
// node is often down.
func (s *clusterStatus) addDrains(ctx context.Context, v *adminclient.Cluster, timeout time.Duration) {
	if !slices.ContainsFunc(s.Brokers, func(b brokerStatus) bool { return b.Draining != nil }) {
		return // not a leat cluster
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	ids := make([]int32, len(s.Brokers))
	for i, b := range s.Brokers {
		ids[i] = b.ID
	}
	resp, err := adminclient.DescribeNodesRequest(adminclient.DrainProperties, ids...).RequestWith(ctx, v.Source)
	if err != nil {
		s.addUnknown(err, "the progress of drains")
		return
	}
	for _, r := range resp.Resources {
		i := slices.IndexFunc(ids, func(id int32) bool { return strconv.Itoa(int(id)) == r.ResourceName })
		if i < 0 || r.ErrorCode == kerr.BrokerIDNotRegistered.Code { // the node has just been removed
			continue
		}
		s.addUnknown(errortext.OfCode(r.ErrorCode, r.ErrorMessage), "whether broker %d is draining", ids[i])
		b, state := &s.Brokers[i], adminclient.ParseDrainState(adminclient.Values(r.Configs))
		if state.Drains {
			b.Draining, b.DrainWait = &state.Draining, state.Wait()
		}
		if state.Draining && state.Shards >= 0 {
			b.ShardsLeft = &state.Shards
		}
	}
}

// addSizes adds the sizes of each broker's shards, which are nil if it reports none. The brokers learn
// of a measurement at different times, so all get the largest size that any reports for a shard.
func (s *clusterStatus) addSizes(sizes []map[uint64]int64) {
	for _, shards := range sizes {
		for shard, bytes := range shards {
			if bytes >= 0 {
				s.ShardBytes[shard] = max(s.ShardBytes[shard], bytes)
			}
		}
	}
	for i, shards := range sizes {
		sum, known := int64(0), shards != nil
		for shard := range shards {
			bytes, ok := s.ShardBytes[shard]
			sum, known = sum+bytes, known && ok
		}
		if known {
			s.Brokers[i].Bytes = &sum
		}
	}
}

func (s *clusterStatus) count(p unhealthyPartition) {
	s.Partitions++
	if p.Leader < 0 {
		s.WithoutLeader = append(s.WithoutLeader, p)
	}
	if len(p.Replicas) == 1 {
		s.OneReplica++
	}
	if len(p.InSync) < len(p.Replicas) {
		s.UnderReplicated = append(s.UnderReplicated, p)
	}
}

func (s *clusterStatus) write(w io.Writer) {
	down := ""
	if !s.Quorum {
		down = ", NO QUORUM"
	}
	for _, b := range s.Brokers {
		if b.Down {
			down += fmt.Sprintf(", broker %d is down", b.ID)
		}
	}
	visible := ""
	if s.uncounted {
		visible = "at least "
	}
	fmt.Fprintf(w, "cluster %s: %d brokers, %s%d topics, %s%d partitions%s\n\n", cli.Printable(s.Cluster), len(s.Brokers), visible, s.Topics, visible, s.Partitions, down)
	row(w, "BROKER", "ADDRESS", "RACK", "LEADERS", "REPLICAS", "SIZE", "VERSION", "")
	for _, b := range s.Brokers {
		rack, size, version, notes := "-", "-", "unknown", []string(nil)
		if b.Version != nil {
			version = *b.Version
		}
		if b.Bytes != nil {
			size = bytesize.Format(*b.Bytes)
		}
		if b.Rack != nil {
			rack = *b.Rack
		}
		if b.Down {
			notes = append(notes, "down")
		} else if b.Unreachable {
			notes = append(notes, "unreachable")
		}
		if b.ID == s.Controller {
			notes = append(notes, "controller")
		}
		if b.Draining != nil && *b.Draining {
			notes = append(notes, "draining")
		}
		row(w, b.ID, b.Address, rack, b.Leaders, b.Replicas, size, version, strings.Join(notes, ", "))
	}
	atLeast, hidden := visible, s.Hidden != nil && s.Hidden.Partitions > 0
	if !s.Quorum || hidden && s.Hidden.UnderReplicated+s.Hidden.WithoutLeader > 0 {
		atLeast = "at least "
	}
	fmt.Fprintf(w, "\n%s%d partitions are under-replicated, %s%d have no leader\n", atLeast, len(s.UnderReplicated), atLeast, len(s.WithoutLeader))
	if hidden {
		fmt.Fprintf(w, "%d more partitions are hidden: this user may not describe their topics\n", s.Hidden.Partitions)
	}
	s.writeOutage(w)
	if len(s.ShardBytes) > 0 {
		sizes := slices.Collect(maps.Values(s.ShardBytes))
		fmt.Fprintf(w, "shard sizes at the last measurement: smallest %s, largest %s\n", bytesize.Format(slices.Min(sizes)), bytesize.Format(slices.Max(sizes)))
	}
	if s.MetadataVoters != nil {
		fmt.Fprintln(w, "metadata voters:", brokerIDs(s.MetadataVoters))
	}
	if v := s.MetadataVersion; v != nil && *v < int(raftmeta.MetadataVersionBaseline) {
		fmt.Fprintf(w, "metadata version %d of %d: to use all features, upgrade or remove the nodes of earlier releases\n", *v, raftmeta.MetadataVersionMax)
	}
	s.writeDrains(w)
	s.writeBackups(w)
	for _, u := range s.Unknown {
		fmt.Fprintln(w, "unknown:", cli.Escape(u, ""))
	}
	if s.OneReplica > 0 {
		fmt.Fprintf(w, "%d partitions have only one replica and would not survive a disk failure\n", s.OneReplica)
	}
	writePartitions(w, s.WithoutLeader, "without a leader")
	withLeader := slices.DeleteFunc(slices.Clone(s.UnderReplicated), func(p unhealthyPartition) bool { return p.Leader < 0 })
	writePartitions(w, withLeader, "under-replicated")
	for _, t := range s.Alerts {
		row(w, t)
	}
	for _, t := range s.Transfers {
		writeTransfer(w, t)
	}
	if len(s.Transfers) > 0 {
		fmt.Fprintln(w, "REPLICAS and SIZE already count these replicas in full")
	}
}

func (s *clusterStatus) writeOutage(w io.Writer) {
	if s.outage.Verdict != "" {
		fmt.Fprintln(w, s.outage.Verdict)
	}
	for _, b := range s.Brokers {
		if b.Down && b.ShardsLeft == nil { // writeDrains covers a draining node
			fmt.Fprintf(w, "Broker %d is down. %s\n", b.ID, s.outage.Advice)
		}
	}
}

func (s *clusterStatus) writeDrains(w io.Writer) {
	for _, b := range s.Brokers {
		switch {
		case b.DrainWait != "":
			fmt.Fprintf(w, "the drain of broker %d is waiting: %s\n", b.ID, cli.Printable(b.DrainWait))
		case b.ShardsLeft != nil:
			fmt.Fprintf(w, "broker %d is drained and can be removed: leat cluster remove %[1]d\n", b.ID)
		}
	}
}

func (s *clusterStatus) writeBackups(w io.Writer) {
	for _, b := range s.Brokers {
		r := b.Remote
		if r == nil {
			continue
		}
		if r.Backup {
			restorable, fenced := "unknown", ""
			if r.Restorable != nil {
				restorable = r.Restorable.UTC().Format(time.RFC3339)
			}
			if r.Fenced {
				fenced = "FENCED by another writer, "
			}
			fmt.Fprintf(w, "continuous backup: %slag %v, last restorable time %s, %d gaps since the start\n", fenced, r.Lag(), restorable, r.Gaps)
			verified := "unknown"
			if r.Verified != nil {
				verified = r.Verified.UTC().Format(time.RFC3339)
			}
			fmt.Fprintf(w, "backup verification: last success %s, %d failures since the start\n", verified, r.VerifyErrors)
		}
		fmt.Fprintf(w, "tiered storage of broker %d: %s\n", b.ID, bytesize.Format(r.TieredBytes))
	}
	if b := s.LastBackup; b != nil {
		schedule := "not scheduled"
		if b.EveryMs > 0 {
			schedule = fmt.Sprint("scheduled every ", b.Every())
		}
		fmt.Fprintf(w, "last cluster backup: %s, %s\n", b.Time.UTC().Format(time.RFC3339), schedule)
	}
}

// partitionLinesMax limits each list of unhealthy partitions in the text output.
const partitionLinesMax = 10

// writePartitions lists partitions, those of internal topics last.
func writePartitions(w io.Writer, list []unhealthyPartition, condition string) {
	list = slices.SortedStableFunc(slices.Values(list), func(a, b unhealthyPartition) int { return adminclient.CompareTopics(a.Topic, b.Topic) })
	for i, p := range list {
		if i == partitionLinesMax {
			fmt.Fprintf(w, "and %d more %s; --json lists all\n", len(list)-i, condition)
			return
		}
		fmt.Fprintf(w, "%s partition %d: leader %s, replicas %s, in sync %s\n", cli.Printable(p.Topic), p.Partition, formatOffset(int64(p.Leader)), brokerIDs(p.Replicas), brokerIDs(p.InSync))
	}
}

func writeTransfer(w io.Writer, t adminclient.Transfer) {
	if t.Refused != "" {
		fmt.Fprintf(w, "shard %d cannot be transferred from broker %s to broker %d: %s\n", t.Shard, broker(t.From), t.To, cli.Printable(t.Refused))
		return
	}
	fmt.Fprintf(w, "transferring shard %d from broker %s to broker %d: ", t.Shard, broker(t.From), t.To)
	if t.Bytes == 0 && t.Total == 0 {
		fmt.Fprintln(w, "starting")
		return
	}
	fmt.Fprintf(w, "%s of %s", bytesize.Format(t.Bytes), bytesize.Format(max(t.Bytes, t.Total)))
	if t.Total > 0 {
		fmt.Fprintf(w, ", %d %%", min(100, 100*t.Bytes/t.Total))
	}
	if t.Seconds > 0 {
		fmt.Fprintf(w, ", %s/s", bytesize.Format(int64(float64(t.Bytes-t.Resumed)/t.Seconds)))
	}
	if left := t.Remaining(); left > 0 {
		fmt.Fprintf(w, ", %v left", left)
	}
	fmt.Fprintln(w)
}

func broker(id int32) string {
	if id == 0 {
		return "?"
	}
	return strconv.Itoa(int(id))
}
