package bench

import (
	"context"
	"errors"
	"hash/crc32"
	"slices"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/synadia-io/orbit.go/jetstreamext"
)

// jetStreamStreams has one subject for each event stream. The subjects are spread over one JetStream stream for each
// partition, because an fsync blocks only its own stream.
type jetStreamStreams struct {
	server     Instance
	js         jetstream.JetStream
	partitions int
}

var _ streamStore = (*jetStreamStreams)(nil)

func openJetStreamStreams(cfg streamConfig) (streamStore, error) {
	mode := jetStreamFsync
	if cfg.Filling {
		mode = jetStreamDefault
	}
	server, err := openJetStream(context.Background(), Config{Dir: cfg.Dir}, mode) // without partitions, it creates no stream
	if err != nil {
		return nil, err
	}
	conn, err := nats.Connect("", nats.InProcessServer(server.(*jetStreamInstance).server))
	if err != nil {
		return nil, errors.Join(err, server.Close())
	}
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(jetStreamTimeout))
	if err != nil {
		conn.Close()
		return nil, errors.Join(err, server.Close())
	}
	s := &jetStreamStreams{server, js, cfg.Partitions}
	if !cfg.Filling {
		return s, nil
	}
	for partition := range cfg.Partitions {
		stream := mode.stream(partition, 1)
		stream.Subjects = []string{jetStreamSubject(partition) + ".*"}
		stream.AllowDirect = true
		if _, err := js.CreateStream(context.Background(), stream); err != nil {
			return nil, errors.Join(err, s.Close())
		}
	}
	return s, nil
}

func (s *jetStreamStreams) partition(key string) int {
	return int(crc32.ChecksumIEEE([]byte(key)) % uint32(s.partitions))
}

func (s *jetStreamStreams) subject(key string) string {
	return jetStreamSubject(s.partition(key)) + "." + key
}

// load sends no expected sequence. JetStream would store that header with each message.
func (s *jetStreamStreams) load(events []streamEvent) (err error) {
	for chunk := range slices.Chunk(events, jetStreamPending/2) {
		futures := make([]jetstream.PubAckFuture, len(chunk))
		for i, e := range chunk {
			futures[i], err = s.js.PublishAsync(s.subject(e.key), e.value)
			if err != nil {
				return err
			}
		}
		for i, future := range futures {
			select {
			case ack := <-future.Ok():
				chunk[i].position = int64(ack.Sequence)
			case err := <-future.Err():
				return err
			}
		}
	}
	return nil
}

func (s *jetStreamStreams) append(e streamEvent) (int64, error) {
	expected := jetstream.WithExpectLastSequencePerSubject(uint64(e.position))
	ack, err := s.js.Publish(context.Background(), s.subject(e.key), e.value, expected)
	rejection, rejected := errors.AsType[*jetstream.APIError](err)
	if rejected && rejection.ErrorCode == jetstream.JSErrCodeStreamWrongLastSequence {
		return 0, errStreamMoved
	}
	if err != nil {
		return 0, err
	}
	return int64(ack.Sequence), nil
}

// read is one batched direct get. It asks for exactly streamLength messages, which spares the server a search for another.
func (s *jetStreamStreams) read(key string, visit func([]byte)) error {
	ctx, cancel := context.WithTimeout(context.Background(), jetStreamTimeout)
	defer cancel()
	messages, err := jetstreamext.GetBatch(ctx, s.js, jetStreamName(s.partition(key)), streamLength, jetstreamext.GetBatchSubject(s.subject(key)))
	if err != nil {
		return err
	}
	for message, err := range messages {
		if err != nil {
			return err
		}
		visit(message.Data)
	}
	return nil
}

func (s *jetStreamStreams) Close() error {
	s.js.Conn().Close()
	return s.server.Close()
}
