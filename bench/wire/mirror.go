package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sys/unix"
)

// slowRoundTrip is the round-trip time of the slow link.
const slowRoundTrip = 100 * time.Millisecond

// mirrorLoad holds the workloads that drain a backlog of 1 KiB records between an embedded Log and one broker.
type mirrorLoad struct {
	*settings
	on       *cluster
	admin    *kgo.Client
	reporter *reporter
	progress func(string)
	topics   int // created so far
}

// copier is one way of copying a backlog.
type copier struct {
	system string
	drain  func(context.Context) (time.Duration, error)
}

// runMirror runs the mirror workloads against a new broker.
func (s *settings) runMirror(ctx context.Context, w *workspace, sys system, r *reporter, progress func(string)) (err error) {
	progress("starting " + sys.name)
	l := &mirrorLoad{settings: s, reporter: r, progress: progress}
	l.on, err = w.launch(ctx, sys, 1)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.on.nodes[0].kill()) }()
	if _, err := l.on.firstAck(ctx, true); err != nil {
		return err
	}
	l.admin, err = l.on.client()
	if err != nil {
		return err
	}
	defer l.admin.Close()
	for _, c := range []struct {
		part string
		run  func(context.Context) error
	}{{"mirror", l.loopback}, {"mirror-rtt", l.slowLink}, {"mirror-heap", l.heap}} {
		if selected(s.only, c.part) {
			dropCaches()
			if err := c.run(ctx); err != nil {
				return fmt.Errorf("%s: %s: %w", c.part, sys.name, err)
			}
		}
	}
	return nil
}

// loopback compares the mirror with a plain producer and, if the broker is Kafka, with MirrorMaker 2.
func (l *mirrorLoad) loopback(ctx context.Context) error {
	records := l.scaled(400_000)
	return l.withBacklog(ctx, partitions, records, func(b *backlog) (err error) {
		copiers := append(l.mirrors(b, 0), copier{"franz-go", func(ctx context.Context) (time.Duration, error) {
			return l.plainProducer(ctx, records)
		}})
		if l.on.system.jvm {
			maker, startErr := l.startMirrorMaker(ctx, records)
			if startErr != nil {
				return startErr
			}
			defer func() { err = errors.Join(err, maker.close()) }()
			copiers = append(copiers, copier{"mirrormaker", maker.drain})
		}
		return l.compare(ctx, l.name("to", 0, partitions), records, 0, copiers)
	})
}

// slowLink measures both modes into the broker, and the default mode out of it. The link sets the pace, so nothing warms up.
func (l *mirrorLoad) slowLink(ctx context.Context) error {
	records := l.scaled(200_000)
	for _, n := range []int{partitions, 1} {
		err := l.withBacklog(ctx, n, records, func(b *backlog) error {
			return l.compare(ctx, l.name("to", slowRoundTrip, n), records, 1, l.mirrors(b, slowRoundTrip))
		})
		if err != nil {
			return err
		}
	}
	return l.compare(ctx, l.name("from", slowRoundTrip, partitions), records, 1, []copier{{"leat", func(ctx context.Context) (time.Duration, error) {
		return l.download(ctx, records, slowRoundTrip)
	}}})
}

func (l *mirrorLoad) name(direction string, roundTrip time.Duration, partitions int) string {
	return fmt.Sprintf("Mirror/%s=%s/rtt=%dms/partitions=%d", direction, l.on.system.name, roundTrip.Milliseconds(), partitions)
}

// mirrors returns the mirror's two modes, from b into the broker.
func (l *mirrorLoad) mirrors(b *backlog, roundTrip time.Duration) []copier {
	mode := func(exactlyOnce bool) func(context.Context) (time.Duration, error) {
		return func(ctx context.Context) (time.Duration, error) { return l.upload(ctx, b, roundTrip, exactlyOnce) }
	}
	return []copier{{"leat", mode(false)}, {"leat-exactly-once", mode(true)}}
}

// compare runs the copiers in rotating order, from firstRound on. Round 0 is the warm-up.
func (l *mirrorLoad) compare(ctx context.Context, name string, records, firstRound int, copiers []copier) error {
	for round := firstRound; round <= l.rounds; round++ {
		l.reporter.warmUp = round == 0
		for i := range copiers {
			c := copiers[(i+round)%len(copiers)]
			l.progress(fmt.Sprintf("round %d: %s: %s", round, name, c.system))
			unix.Sync() // the page cache is kept, because it holds the backlog
			var took time.Duration
			err := profileCPU(l.profiles, strings.ReplaceAll(name, "/", "_")+"_"+c.system, func() (err error) {
				took, err = c.drain(ctx)
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", c.system, err)
			}
			rate := float64(records) / took.Seconds()
			l.reporter.add(sample{bench: name, system: c.system, value: rate, unit: "records/s", operations: records, took: took})
			l.reporter.add(sample{bench: name, system: c.system, value: rate * float64(size1KiB.bytes) / 1e6, unit: "MB/s"})
		}
	}
	return nil
}

// withTopic creates a topic on the broker for the duration of f.
func (l *mirrorLoad) withTopic(ctx context.Context, partitions int, f func(topic string) error) error {
	l.topics++
	topic := fmt.Sprint("mirror-", l.topics)
	if err := l.on.createTopic(ctx, l.admin, topic, int32(partitions)); err != nil {
		return err
	}
	return errors.Join(f(topic), deleteTopic(ctx, l.admin, topic), l.on.pause(ctx, deletionPause))
}
