package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sys/unix"

	"github.com/leatlog/leat/bench"
)

// mirrorMakerConfig takes the addresses of the source and of the target. README.md lists the tuned settings.
const mirrorMakerConfig = `clusters=edge,hub
edge.bootstrap.servers=%s
hub.bootstrap.servers=%s
edge->hub.enabled=true
edge->hub.topics=backlog
tasks.max=2
edge.consumer.max.partition.fetch.bytes=4194304
edge.consumer.max.poll.records=5000
edge.consumer.receive.buffer.bytes=-1
hub.producer.batch.size=524288
hub.producer.linger.ms=100
hub.producer.buffer.memory=67108864
hub.producer.send.buffer.bytes=-1
emit.heartbeats.enabled=false
emit.checkpoints.enabled=false
emit.offset-syncs.enabled=false
sync.topic.acls.enabled=false
sync.topic.configs.enabled=false
refresh.topics.enabled=false
refresh.groups.enabled=false
replication.factor=1
config.storage.replication.factor=1
offset.storage.replication.factor=1
status.storage.replication.factor=1
heartbeats.topic.replication.factor=1
# The process is suspended while a backlog is written.
session.timeout.ms=60000
`

// mirrorMakerTopic is MirrorMaker's name for the copy of backlogTopic.
const mirrorMakerTopic = "edge." + backlogTopic

// mirrorMaker is MirrorMaker 2 in dedicated mode, copying from `leat serve` into the broker of a workload.
// One process serves all rounds, so that its JVM stays warm.
type mirrorMaker struct {
	*mirrorLoad
	records int
	source  *cluster
	process *broker
}

// startMirrorMaker returns once MirrorMaker has copied backlogs for jvmWarmUpMillis. The caller must close it.
func (l *mirrorLoad) startMirrorMaker(ctx context.Context, records int) (_ *mirrorMaker, err error) {
	l.progress("starting MirrorMaker 2")
	m := &mirrorMaker{mirrorLoad: l, records: records}
	m.source, err = l.on.workspace.launch(ctx, leat(), 1)
	if err != nil {
		return nil, err
	}
	if err := m.start(ctx); err != nil {
		return nil, errors.Join(err, m.close())
	}
	for warm := time.Duration(0); warm.Milliseconds() < int64(l.scaled(jvmWarmUpMillis)); {
		took, err := m.drain(ctx)
		if err != nil {
			return nil, errors.Join(err, m.close())
		}
		warm += took
	}
	return m, nil
}

func (m *mirrorMaker) start(ctx context.Context) error {
	if err := m.source.awaitListening(ctx); err != nil {
		return err
	}
	admin, err := m.source.client()
	if err != nil {
		return err
	}
	defer admin.Close()
	w := m.on.workspace
	config := filepath.Join(w.data, "mirrormaker.properties")
	if err := errors.Join(
		m.source.createTopic(ctx, admin, backlogTopic, partitions),
		m.on.createTopic(ctx, m.admin, mirrorMakerTopic, partitions),
		os.WriteFile(config, fmt.Appendf(nil, mirrorMakerConfig, m.source.addrs()[0], m.on.addrs()[0]), 0o644),
	); err != nil {
		return err
	}
	m.process, err = w.start(system{name: "mirrormaker", command: func(*workspace, nodeConfig) []string {
		return slices.Concat([]string{"java"}, kafkaJVM, []string{"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", w.kafka,
			"org.apache.kafka.connect.mirror.MirrorMaker", config, "--clusters", "hub"})
	}}, nodeConfig{})
	return err
}

// drain suspends MirrorMaker, writes a backlog, and times its copy. It then deletes the records on both sides.
func (m *mirrorMaker) drain(ctx context.Context) (time.Duration, error) {
	if err := m.process.cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		return 0, errors.Join(err, m.process.checkRunning())
	}
	if err := produceAll(ctx, m.source, backlogTopic, bench.NewValues(size1KiB.bytes), m.records); err != nil {
		return 0, err
	}
	unix.Sync()
	took, err := timeCopy(ctx, brokerEnds(m.admin, mirrorMakerTopic, partitions), m.records, func(context.Context) error {
		return m.process.cmd.Process.Signal(syscall.SIGCONT)
	})
	if err != nil {
		return 0, errors.Join(err, m.process.checkRunning())
	}
	return took, errors.Join(deleteRecords(ctx, m.source, backlogTopic), deleteRecords(ctx, m.on, mirrorMakerTopic), m.on.pause(ctx, deletionPause))
}

func (m *mirrorMaker) close() (err error) {
	if m.process != nil {
		err = m.process.kill()
	}
	return errors.Join(err, m.source.nodes[0].kill())
}

// deleteRecords empties a topic that has the default partition count.
func deleteRecords(ctx context.Context, on *cluster, topic string) error {
	admin, err := on.client()
	if err != nil {
		return err
	}
	defer admin.Close()
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topic}}
	for n := range int32(partitions) {
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, kmsg.DeleteRecordsRequestTopicPartition{Partition: n, Offset: -1})
	}
	resp, err := req.RequestWith(ctx, admin)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
		}
	}
	return err
}
