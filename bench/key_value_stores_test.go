package bench

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	bolt "go.etcd.io/bbolt"

	"github.com/leatlog/leat"
)

// leatStore is a table, with a handle for each node.
type leatStore []tableNode

func openLeatStore(b testing.TB, nodes int) leatStore {
	return openTableNodes(b, nodes, dataDir(b), Topic, storeRows, 1)
}

func (s leatStore) get(ctx context.Context, caller int, key []byte) ([]byte, error) {
	r, ok, err := s[caller%len(s)].rows.Get(ctx, key)
	if err == nil && !ok {
		err = errNoRow
	}
	return r.Value, err
}

func (s leatStore) put(ctx context.Context, caller int, value []byte, keys ...[]byte) error {
	n := s[caller%len(s)]
	return n.log.Update(ctx, func(tx *leat.Tx) error {
		for _, key := range keys {
			if err := tx.Put(n.rows, key, value); err != nil {
				return err
			}
		}
		return nil
	})
}

func (s leatStore) update(ctx context.Context, caller int, key []byte, change func([]byte) []byte) error {
	n := s[caller%len(s)]
	return n.log.Update(ctx, func(tx *leat.Tx) error {
		old, ok, err := tx.Get(n.rows, key)
		if err != nil {
			return err
		}
		if !ok {
			return errNoRow
		}
		return tx.Put(n.rows, key, change(old))
	})
}

// After a conflict, a caller of JetStream sleeps for a random time below a bound. The bound starts
// at jetStreamBackoff and doubles up to jetStreamDoublings times.
const (
	jetStreamBackoff   = 200 * time.Microsecond
	jetStreamDoublings = 9
)

// jetStreamStore is a bucket of JetStream KV, with an in-process connection to each server.
type jetStreamStore []jetstream.KeyValue

func openJetStreamStore(b testing.TB, nodes int, mode jetStreamMode) (store jetStreamStore) {
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	start := openJetStream
	if nodes > 1 {
		start = openJetStreamCluster
	}
	opened, err := start(ctx, Config{Dir: dataDir(b)}, mode)
	must(b, err)
	b.Cleanup(func() { must(b, opened.Close()) })
	var servers []*server.Server
	switch in := opened.(type) {
	case *jetStreamInstance:
		servers = append(servers, in.server)
	case *jetStreamClusterInstance:
		servers = in.servers
	}
	for _, s := range servers {
		conn, err := nats.Connect("", nats.InProcessServer(s))
		must(b, err)
		b.Cleanup(conn.Close)
		js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(jetStreamTimeout))
		must(b, err)
		// Creation is idempotent. Placement can fail just after the cluster has formed.
		config := jetstream.KeyValueConfig{Bucket: Topic, Storage: jetstream.FileStorage, Replicas: nodes}
		bucket, err := js.CreateKeyValue(ctx, config)
		for errors.As(err, new(*jetstream.APIError)) && wait(ctx) == nil {
			bucket, err = js.CreateKeyValue(ctx, config)
		}
		must(b, err)
		store = append(store, bucket)
	}
	return store
}

func (s jetStreamStore) get(ctx context.Context, caller int, key []byte) ([]byte, error) {
	entry, err := s[caller%len(s)].Get(ctx, string(key))
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return nil, errNoRow
	} else if err != nil {
		return nil, err
	}
	return entry.Value(), nil
}

func (s jetStreamStore) put(ctx context.Context, caller int, value []byte, keys ...[]byte) error {
	for _, key := range keys {
		if _, err := s[caller%len(s)].Put(ctx, string(key), value); err != nil {
			return err
		}
	}
	return nil
}

func (s jetStreamStore) update(ctx context.Context, caller int, key []byte, change func([]byte) []byte) error {
	bucket := s[caller%len(s)]
	for conflicts := 0; ; conflicts++ {
		entry, err := bucket.Get(ctx, string(key))
		if err == nil {
			_, err = bucket.Update(ctx, string(key), change(entry.Value()), entry.Revision())
		}
		// A lagging replica may not have the row yet.
		if !errors.Is(err, jetstream.ErrKeyRevisionMismatch) && !errors.Is(err, jetstream.ErrKeyNotFound) {
			return err
		}
		time.Sleep(rand.N(jetStreamBackoff << min(conflicts, jetStreamDoublings)))
	}
}

// boltBucket is the bucket that holds the rows.
var boltBucket = []byte(Topic)

// boltStore is a bbolt database.
type boltStore struct {
	db    *bolt.DB
	write func(func(*bolt.Tx) error) error // db.Update or db.Batch
}

// openBoltStore opens a database that writes in batches of that many calls, or without batches for 0.
func openBoltStore(b testing.TB, batch int) boltStore {
	db, err := bolt.Open(filepath.Join(dataDir(b), "bolt.db"), 0o600, &bolt.Options{NoFreelistSync: true, FreelistType: bolt.FreelistMapType})
	must(b, err)
	b.Cleanup(func() { must(b, db.Close()) })
	must(b, db.Update(func(tx *bolt.Tx) error {
		_, err := tx.CreateBucket(boltBucket)
		return err
	}))
	if batch == 0 {
		return boltStore{db, db.Update}
	}
	db.MaxBatchSize = batch
	return boltStore{db, db.Batch}
}

func (s boltStore) get(_ context.Context, _ int, key []byte) (value []byte, err error) {
	err = s.db.View(func(tx *bolt.Tx) error {
		if value = bytes.Clone(tx.Bucket(boltBucket).Get(key)); value == nil {
			return errNoRow
		}
		return nil
	})
	return value, err
}

func (s boltStore) put(_ context.Context, _ int, value []byte, keys ...[]byte) error {
	return s.write(func(tx *bolt.Tx) error {
		bucket := tx.Bucket(boltBucket)
		for _, key := range keys {
			if err := bucket.Put(key, value); err != nil {
				return err
			}
		}
		return nil
	})
}

func (s boltStore) update(_ context.Context, _ int, key []byte, change func([]byte) []byte) error {
	return s.write(func(tx *bolt.Tx) error {
		bucket := tx.Bucket(boltBucket)
		old := bucket.Get(key)
		if old == nil {
			return errNoRow
		}
		return bucket.Put(key, change(old))
	})
}
