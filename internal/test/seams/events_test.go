package seams

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// event is something that happens in the life of a program. It begins and ends with a running application, on a
// standalone Log or a cluster.
type event struct {
	name   string
	happen func(a *app)
}

// The gate uses this order, so the events after the conversion meet a cluster there.
var events = []event{
	{"restart", restart},
	{"full-disk", restartOnFullDisk},
	{"stopped-reader", stopReadersForWeekend},
	{"erasure", erase},
	{"lost-disk", restoreFromBucket},
	{"retention", applyRetention},
	{"conversion", convertToCluster},
	{"added-partitions", addPartitions},
	{"restore", restoreCheckpoint},
	{"gap-in-added-partition", func(a *app) { loseUnread(a, a.writeToAddedPartitions) }},
	{"gap", func(a *app) { loseUnread(a, a.write) }},
}

func restart(a *app) {
	a.stop()
	a.start()
}

// restartOnFullDisk starts the application with a backlog for its readers, after another program has filled the disks.
// Only writes may fail.
func restartOnFullDisk(a *app) {
	a.stopReaders()
	a.write()
	a.stop()
	for _, disk := range a.disks {
		disk.Occupy()
	}
	a.start()
	a.await(func() error { return a.check(embedded, a.sources()) })
	err := a.log().Update(a.ctx, func(tx *leat.Tx) error {
		return tx.Produce(leat.Record{Topic: "clicks", Value: []byte("rejected")})
	})
	require.ErrorIs(a.t, err, leat.ErrDiskFull)

	// The operator deletes data. A new retention does not wait for the next periodic check.
	for _, topic := range a.sources() {
		if topic.hasStreams {
			a.deleteOldestStream(topic.name)
		} else if topic.isCompacted() {
			a.deleteOldestRow(topic.name)
		}
	}
	a.skip(2 * time.Second)
	a.setRetention("clicks", time.Second)
	a.await(func() error { return a.check(embedded, a.sources()) })
	a.setRetention("clicks", 0)

	for _, disk := range a.disks {
		disk.Vacate()
	}
	a.awaitNoAlerts()
}

// stopReadersForWeekend stops the readers for longer than a tombstone stays by default.
func stopReadersForWeekend(a *app) {
	a.settle()
	a.stopReaders()
	a.write()
	a.skipDays(3)
	a.startReaders()
}

// erase requires that an erasure removes every deleted, overwritten or expired value from the disks.
func erase(a *app) {
	a.settle()
	a.write()
	a.settle()
	require.NotEmpty(a.t, a.deletedValuesOnDisks(), "the search must find something before the erasure")
	_, err := a.log().Erase(a.ctx, nil)
	require.NoError(a.t, err)
	require.Empty(a.t, a.deletedValuesOnDisks())
}

// restoreFromBucket begins a continuous backup, loses the disk, and continues from the bucket. A cluster has no such backup.
func restoreFromBucket(a *app) {
	if a.isCluster {
		return
	}
	bucket := leattest.NewBucket()
	withBucket := func(cfg *leat.Config) { cfg.Remote = &leat.RemoteConfig{Bucket: bucket} }
	a.stop()
	a.start(withBucket)
	a.write()
	require.NoError(a.t, a.log().WaitBackup(a.ctx))
	a.stop()
	a.disks[0].Wipe()
	a.start(withBucket)
	a.settle()
	a.stop()
	a.start(func(cfg *leat.Config) { cfg.EndBackup = true })
}

// applyRetention deletes the older of two rounds, which all readers have read.
func applyRetention(a *app) {
	a.settle()
	// Skipping time expires the sessions of a cluster's groups, which would lose the offsets that they have only marked.
	const autoCommitInterval = 5 * time.Second
	time.Sleep(autoCommitInterval + time.Second)
	a.skipDays(1)
	a.write()
	a.settle()
	a.skipDays(1)
	a.withRetention(36*time.Hour, a.settle)
}

// loseUnread lets a retention delete what has been written while the readers were stopped. That must raise an alert.
// Each reader must then either get its records after all, or report the gap.
func loseUnread(a *app, write func()) {
	// An earlier gap may have ended all readers that could lose these records.
	isFirstGap := len(a.features) == len(features)
	a.settle()
	a.stopReaders()
	write()
	a.skipDays(2)
	a.expectsGap = true
	defer func() { a.expectsGap = false }()
	a.withRetention(36*time.Hour, func() {
		a.await(func() error {
			if isFirstGap && len(a.alerts()) == 0 {
				return errors.New("no alert names the gap")
			}
			return nil
		})
		a.startReaders()
		a.await(func() error {
			a.checkReaders()
			return a.check(embedded, a.derived())
		})
		a.skip(retentionCheck) // the retention has waited for the jobs of queues
		a.settle()
	})
}

// convertToCluster opens the directory as the first node, and waits until the two empty nodes have all partitions.
func convertToCluster(a *app) {
	testenv.NeedsCluster(a.t)
	a.stop()
	a.isCluster = true
	a.start()
	a.await(func() error {
		info, err := a.log().ClusterInfo(a.ctx)
		for _, shard := range info.Shards {
			if len(shard.Replicas) < clusterSize || shard.Moving {
				return fmt.Errorf("shard %d has replicas %v", shard.ID, shard.Replicas)
			}
		}
		return err
	})
}

// addPartitions adds a partition to each source while the readers are stopped. A compacted topic must refuse that,
// because its keys would move.
func addPartitions(a *app) {
	a.stopReaders()
	for _, source := range a.sources() {
		err := a.addPartition(source.name)
		if source.isCompacted() {
			require.ErrorIs(a.t, err, leat.ErrInvalidConfig, source.name)
		} else {
			require.NoError(a.t, err, source.name)
		}
	}
	a.write()
	a.startReaders()
}

// restoreCheckpoint takes a checkpoint, writes another round, and goes back to the checkpoint as a standalone Log.
func restoreCheckpoint(a *app) {
	const backupDir = "/backup"
	require.NoError(a.t, a.logs[0].Checkpoint(a.ctx, backupDir))
	forgetLaterWrites := a.oracle.save()
	a.write()
	a.settle()
	a.stop()

	for _, disk := range a.disks {
		require.NoError(a.t, disk.FS().RemoveAll(dataDir))
	}
	require.NoError(a.t, a.disks[0].FS().Rename(backupDir, dataDir))
	forgetLaterWrites()
	a.isCluster = false
	a.start()
}

func (a *app) addPartition(name string) error {
	log := a.log()
	topic, err := log.Topic(a.ctx, name)
	if err != nil {
		return err
	}
	return log.AddPartitions(a.ctx, name, topic.NumPartitions()+1)
}

// writeToAddedPartitions adds a partition to each plain topic that a reader copies, and produces only to that partition.
func (a *app) writeToAddedPartitions() {
	toLast := leat.WithPartitioner(func(_ *leat.Record, n int32) int32 { return n - 1 })
	for _, source := range a.sources() {
		if source.isCompacted() || source.copiedTo == "" {
			continue
		}
		require.NoError(a.t, a.addPartition(source.name))
		key, value := a.newKey(), a.newValue()
		a.send(leat.Record{Topic: source.name, Key: []byte(key), Value: []byte(value)}, toLast)
		a.oracle.put(source.name, key, value)
	}
}

// retentionCheck is longer than the default interval between two checks of the retention.
const retentionCheck = 6 * time.Minute

// withRetention gives each source that is not compacted a retention, lets it apply, calls then, and removes the retention.
func (a *app) withRetention(retention time.Duration, then func()) {
	plain := slices.DeleteFunc(a.sources(), topic.isCompacted)
	for _, topic := range plain {
		a.setRetention(topic.name, retention)
	}
	a.skip(retentionCheck)
	then()
	for _, topic := range plain {
		a.setRetention(topic.name, 0)
	}
}

// setRetention changes a topic, and tells the oracle. Zero returns to the default, which keeps all records.
func (a *app) setRetention(topic string, retention time.Duration) {
	err := a.log().AlterTopic(a.ctx, topic, func(c *leat.TopicConfig) { c.Retention = retention })
	require.NoError(a.t, err)
	if retention > 0 {
		a.oracle.retain(topic, retention)
	}
}

// deletedValuesOnDisks returns each value that the oracle no longer expects, with a file that has it.
func (a *app) deletedValuesOnDisks() (found []string) {
	deleted := slices.DeleteFunc(slices.Clone(a.values), a.oracle.mayKeep)
	for i, disk := range a.disks[:len(a.logs)] {
		paths, err := disk.Files(dataDir, "")
		require.NoError(a.t, err)
		for _, path := range paths {
			file, err := disk.FS().Open(path)
			if errors.Is(err, fs.ErrNotExist) {
				continue // the running Log has just removed it
			}
			require.NoError(a.t, err)
			content, err := io.ReadAll(file)
			require.NoError(a.t, errors.Join(err, file.Close()))
			content = plaintext.Of(content)
			for _, value := range deleted {
				if bytes.Contains(content, []byte(value)) {
					found = append(found, fmt.Sprintf("%s in %s of machine %d", value, path, i+1))
				}
			}
		}
	}
	return found
}
