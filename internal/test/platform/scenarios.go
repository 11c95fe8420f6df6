package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication"
)

func restart(ctx context.Context, dir string) {
	cfg, checkpoint := config(filepath.Join(dir, "log")), filepath.Join(dir, "checkpoint")
	l := must(leat.Open(ctx, cfg))
	_, err := leat.Open(ctx, cfg)
	expect(errors.Is(err, leat.ErrLocked), "second Open: %v", err)
	check(produce(ctx, l, 0, 50))
	check(l.Checkpoint(ctx, checkpoint))
	check(produce(ctx, l, 50, 60))
	check(l.Close())
	verifyDir(ctx, cfg.Dir, 60)
	verifyDir(ctx, checkpoint, 50)
}

func inMemory(ctx context.Context, _ string) {
	cfg := config("")
	cfg.InMemory = true
	l := must(leat.Open(ctx, cfg))
	check(produce(ctx, l, 0, 20))
	verify(ctx, l, 20)
	check(errors.Join(l.Ready(ctx), l.Close()))
}

func kafkaClient(ctx context.Context, dir string) {
	l, ln := must(leat.Open(ctx, config(dir))), must(net.Listen("tcp", "127.0.0.1:0"))
	must(l.CreateTopic(ctx, topic, leat.TopicConfig{}))
	serving, stop := context.WithCancel(ctx)
	defer stop()
	var server errgroup.Group
	server.Go(func() error { return l.ServeKafka(serving, ln) })
	for n, codec := range []kgo.CompressionCodec{kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		client := must(kgo.NewClient(kgo.SeedBrokers(ln.Addr().String()), kgo.ProducerBatchCompression(codec),
			kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().At(int64(n)))))
		text := bytes.Repeat(fmt.Append(nil, "record ", n), 1000)
		check(client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: text}).FirstErr())
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		expect(bytes.Equal(fetches.Records()[0].Value, text), "record %d differs", n)
		client.Close()
	}
	stop()
	err := server.Wait()
	expect(err == nil || errors.Is(err, context.Canceled), "ServeKafka: %v", err)
	check(l.Close())
}

// queueAndTable counts jobs in a row, in the transactions that acknowledge them.
func queueAndTable(ctx context.Context, dir string) {
	const jobs = 20
	l, key := must(leat.Open(ctx, config(dir))), []byte("jobs")
	must(l.CreateTopic(ctx, "counts", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true}))
	counts := must(l.Table(ctx, "counts"))
	check(produce(ctx, l, 0, jobs))
	w := must(l.NewWorker(ctx, "counter", []string{topic}))
	var all errgroup.Group
	for range jobs {
		job := must(w.Take(ctx, 1))[0]
		all.Go(func() error {
			return l.Update(ctx, func(tx *leat.Tx) error {
				marks, _, err := tx.Get(counts, key)
				return errors.Join(err, tx.Put(counts, key, append(bytes.Clone(marks), '|')), tx.Ack(job))
			})
		})
	}
	check(errors.Join(all.Wait(), w.Close()))
	must(counts.Topic().Compact(ctx))
	row, _, err := counts.Get(ctx, key)
	expect(len(row.Value) == jobs, "counted %d jobs: %v", len(row.Value), err)
	check(l.Close())
}

// backup uploads a snapshot of files that the Log has open.
func backup(ctx context.Context, dir string) {
	cfg, restored := config(filepath.Join(dir, "log")), filepath.Join(dir, "restored")
	l := must(leat.Open(ctx, cfg))
	check(errors.Join(produce(ctx, l, 0, 50), l.Close(), os.Mkdir(filepath.Join(dir, "bucket"), 0o700)))
	cfg.Remote = &leat.RemoteConfig{Bucket: leat.DirBucket(filepath.Join(dir, "bucket")), Name: "platform"}
	l = must(leat.Open(ctx, cfg))
	check(errors.Join(produce(ctx, l, 50, 70), l.WaitBackup(ctx)))
	awaitRemoval(ctx, filepath.Join(cfg.Dir, "uploading"))
	verify(ctx, l, 70)
	check(l.Close())
	check(leat.Restore(ctx, cfg.Remote.Bucket, restored, time.Time{}))
	verifyDir(ctx, restored, 70)
}

// foreignReader keeps every file of a Log open, like a backup agent.
func foreignReader(ctx context.Context, dir string) {
	l := must(leat.Open(ctx, config(dir)))
	check(produce(ctx, l, 0, 100))
	var held []*os.File
	check(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		f, err := os.Open(path)
		if err == nil {
			held = append(held, f)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}))
	check(errors.Join(produce(ctx, l, 100, 400), l.Ready(ctx)))
	for _, f := range held {
		check(f.Close())
		if filepath.Ext(f.Name()) == ".log" {
			awaitRemoval(ctx, f.Name())
		}
	}
	check(l.Close())
	lock := must(os.Open(filepath.Join(dir, "LOCK"))) // a reader is no owner
	verifyDir(ctx, dir, 400)
	check(lock.Close())
}

// fullDisk fills a volume, first from outside and then with records.
func fullDisk(ctx context.Context, volume string) {
	cfg, filler := config(filepath.Join(volume, "log")), must(os.Create(filepath.Join(volume, "filler")))
	for n, err := 0, error(nil); err == nil; n++ {
		expect(n < 256, "%s has more than 256 MiB", volume)
		_, err = filler.Write(make([]byte, 1<<20))
	}
	_, err := leat.Open(ctx, cfg)
	expect(errors.Is(err, leat.ErrDiskFull), "Open on a full volume: %v", err)
	check(errors.Join(filler.Close(), os.Remove(filler.Name())))

	l := must(leat.Open(ctx, cfg))
	err = produce(ctx, l, 0, 4000)
	expect(errors.Is(err, leat.ErrDiskFull), "producing to a full volume: %v", err)
	check(l.DeleteTopic(ctx, topic))
	eventually(ctx, func() error { return produce(ctx, l, 0, 1) })
	verify(ctx, l, 1)
	check(errors.Join(l.Close(), os.RemoveAll(cfg.Dir)))
}

// replicaRebuild replaces the disk of a node whose shard is large enough to be sent in segments.
func replicaRebuild(ctx context.Context, dir string) {
	const records = 500
	var listeners [6]net.Listener
	for i := range listeners {
		listeners[i] = must(net.Listen("tcp", "127.0.0.1:0"))
	}
	var configs [3]leat.Config
	seeds := make(map[uint64]string)
	for i := range configs {
		id, raft, client := uint64(i+1), listeners[2*i], listeners[2*i+1]
		seeds[id], configs[i] = raft.Addr().String(), config(filepath.Join(dir, fmt.Sprint(id)))
		configs[i].MemTableBytes = 0
		configs[i].Cluster = &replication.Config{NodeID: id, RaftAddr: seeds[id], ClientAddr: client.Addr().String(), Seeds: seeds, ShardsPerFactor: 1}
		check(errors.Join(raft.Close(), client.Close()))
	}
	var nodes [3]*leat.Log
	var all errgroup.Group
	for i := range nodes {
		all.Go(func() (err error) { nodes[i], err = leat.Open(ctx, configs[i]); return err })
	}
	check(all.Wait())
	check(produce(ctx, nodes[0], 0, records))
	check(errors.Join(nodes[2].Close(), os.RemoveAll(configs[2].Dir)))

	nodes[2] = must(leat.Open(ctx, configs[2]))
	eventually(ctx, func() error { return nodes[2].Ready(ctx) })
	received := nodes[2].Metrics().Cluster.SnapshotBytesReceived
	expect(received > 32<<20, "received only %d bytes of snapshots", received)
	check(nodes[0].Close())
	check(produce(ctx, nodes[2], records, records+1)) // needs the new replica
	verify(ctx, nodes[2], records+1)
	all.Go(nodes[1].Close)
	check(errors.Join(nodes[2].Close(), all.Wait()))
}
