package standalone

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
)

// Names of store settings.
const (
	topicPrefix        = "topic/"
	producerIDsSetting = "producer-ids"
	clusterIDSetting   = "cluster-id"
)

// record is a topic's metadata, stored as JSON under "topic/<name>". Fields may only be added.
type record struct {
	Version int       `json:"version"` // 1
	Name    string    `json:"name"`
	ID      textID    `json:"id"`
	Created time.Time `json:"created"`
	engine.Stored
	// PartitionIDs are the store's ids for partitions 0, 1, ...
	PartitionIDs []base.PartitionID `json:"partition_ids"`
}

const recordVersion = 1

type textID engine.TopicID

func (id textID) MarshalText() ([]byte, error) {
	return base64.RawURLEncoding.AppendEncode(nil, id[:]), nil
}

func (id *textID) UnmarshalText(text []byte) error {
	b, err := base64.RawURLEncoding.DecodeString(string(text))
	if err != nil || len(b) != len(id) {
		return errors.New("topic id is not 16 bytes in base64")
	}
	copy(id[:], b)
	return nil
}

func (e *Engine) load() error {
	if stored := e.Configured(engine.PolicyResource()); stored != nil {
		e.host.PolicyChanged(stored)
	}
	return e.Store.Scan(topicPrefix, func(name string, value []byte) error {
		r, err := decode(name, value)
		if err != nil {
			return err
		}
		return e.applyRecord(&topic{e: e}, r)
	})
}

// engineTopic converts a record to the host's representation.
func (e *Engine) engineTopic(r *record) (*engine.Topic, error) {
	s, err := e.host.DecodeSettings(r.Stored)
	return &engine.Topic{Name: r.Name, ID: engine.TopicID(r.ID), Created: r.Created, Settings: s}, err
}

// applyRecord updates the in-memory topic from a durable record.
func (e *Engine) applyRecord(t *topic, r *record) error {
	k, err := e.engineTopic(r)
	if err != nil {
		return err
	}
	if t.all.Load() != nil {
		k.Parts = t.parts()
	}
	if had := len(k.Parts); len(r.PartitionIDs) > had {
		k.Parts = append(make([]engine.Partition, 0, len(r.PartitionIDs)), k.Parts...)
		added := make([]partition, len(r.PartitionIDs)-had) // one allocation, since there may be many
		for i := range added {
			added[i] = partition{topic: t, number: int32(had + i), id: r.PartitionIDs[had+i]}
			k.Parts = append(k.Parts, &added[i])
		}
	}
	t.all.Store(&k.Parts)
	t.record.Store(r)
	t.table.Store(e.host.Rules(k).Table)
	e.mu.Lock()
	e.topics[k.ID], e.byName[k.Name] = t, t
	e.mu.Unlock()
	e.host.TopicChanged(k, false)
	return nil
}

func (e *Engine) createTopic(n engine.NewTopic, validateOnly bool) error {
	if n.Factor > 1 {
		return engine.WithTopic(n.Name, &engine.ConfigError{Property: "replication.factor", Value: fmt.Sprint(n.Factor), Rule: "must be 1 on a standalone Log"})
	}
	stored, err := e.host.EncodeSettings(n.Settings)
	if err != nil {
		return err
	}
	r := &record{Version: recordVersion, Name: n.Name, ID: textID(n.ID), Created: e.Clock.Now().UTC(), Stored: stored}
	err = e.Store.Update(func(tx *store.Tx) error {
		if _, ok, err := tx.Get(topicPrefix + n.Name); err != nil || ok {
			if ok {
				err = engine.WithTopic(n.Name, engine.ErrTopicExists)
			}
			return err
		}
		if validateOnly {
			return engine.ErrValidateOnly
		}
		r.PartitionIDs, err = takePartitionIDs(tx, n.Number)
		if err != nil {
			return err
		}
		tx.OnDurable(func() { _ = e.applyRecord(&topic{e: e}, r) }) // cannot fail: r was just encoded
		return set(tx, r)
	})
	if err != nil {
		return err
	}
	e.host.CallTopicHooks(r.Name, len(r.PartitionIDs), false)
	return nil
}

var errChanged = errors.New("leat: config changed")

// AlterTopic implements engine.Topics. It calls fn outside the store update, which blocks all other
// updates and appends, because fn may run application code that calls the Log.
func (e *Engine) AlterTopic(ctx context.Context, id engine.TopicID, fn func(engine.Settings) (engine.Settings, error)) error {
	t := e.topic(id)
	if t == nil {
		return engine.ErrTopicDeleted
	}
	given, table := t.record.Load().Stored, t.table.Load()
	for ctx.Err() == nil {
		s, err := e.host.DecodeSettings(given)
		if err != nil {
			return err
		}
		s, err = fn(s)
		if err != nil {
			return err
		}
		altered, err := e.host.EncodeSettings(s)
		if err != nil {
			return err
		}
		commit := func() error {
			return e.change(t, func(_ *store.Tx, r *record) error {
				if !bytes.Equal(r.Config, given.Config) || !maps.Equal(r.Texts, given.Texts) {
					given = r.Stored
					return errChanged
				}
				r.Stored = altered
				return nil
			})
		}
		err = e.writeTopic(ctx, id, func(t *topic) (err error) {
			if e.isTable(s) {
				err = t.becomeTable(commit)
			} else {
				err = commit()
			}
			if table || e.isTable(s) || t.table.Load() { // otherwise a concurrent change that makes it a table builds the rows
				if keepErr := t.keepAllRows(); err == nil {
					err = keepErr
				}
			}
			return err
		})
		if !errors.Is(err, errChanged) {
			return err
		}
	}
	return ctx.Err()
}

func (e *Engine) isTable(s engine.Settings) bool {
	return e.host.Rules(&engine.Topic{Settings: s}).Table
}

func (e *Engine) addPartitions(t *topic, total func(int) (int, error)) error {
	return e.change(t, func(tx *store.Tx, r *record) error {
		n, err := total(len(r.PartitionIDs))
		if err != nil {
			return err
		}
		ids, err := takePartitionIDs(tx, n-len(r.PartitionIDs))
		if err != nil {
			return err
		}
		s, err := e.host.DecodeSettings(r.Stored)
		if err != nil {
			return err
		}
		if e.isTable(s) { // made a table by a change that total cannot see yet
			return engine.WithTopic(r.Name, &engine.ConfigError{Property: "partitions", Value: fmt.Sprint(n), Rule: "must not change: the topic is a table"})
		}
		r.PartitionIDs = append(slices.Clone(r.PartitionIDs), ids...)
		s.Partitions = n
		r.Stored, err = e.host.EncodeSettings(s)
		return err
	})
}

// change updates a topic's stored record. fn modifies a copy.
func (e *Engine) change(t *topic, fn func(tx *store.Tx, r *record) error) error {
	return e.Store.Update(func(tx *store.Tx) error {
		r, err := t.stored(tx)
		if err != nil {
			return err
		}
		if err := fn(tx, r); err != nil {
			return err
		}
		tx.OnDurable(func() { _ = e.applyRecord(t, r) })
		return set(tx, r)
	})
}

var errPartitionsAdded = errors.New("leat: partitions were added")

func (e *Engine) deleteTopic(t *topic) error {
	r := t.record.Load()
	id, ids := engine.TopicID(r.ID), r.PartitionIDs
	gone := &engine.Topic{Name: r.Name, ID: id}
	for {
		replicas := make([]*store.Partition, len(ids))
		for i, id := range ids {
			var err error
			replicas[i], err = e.Store.Partition(id)
			if errors.Is(err, storetype.ErrCorrupt) {
				replicas[i] = e.Store.Unreadable(id)
			} else if err != nil {
				return fmt.Errorf("topic %q partition %d: %w", r.Name, i, err)
			}
		}
		err := e.Store.Update(func(tx *store.Tx) error {
			now, err := t.stored(tx)
			if err != nil {
				return err
			}
			if !slices.Equal(now.PartitionIDs, ids) {
				ids = now.PartitionIDs
				return errPartitionsAdded
			}
			if err := tx.Delete(topicPrefix + r.Name); err != nil {
				return err
			}
			// Must run before the store drops the partitions; see partition.Local.
			tx.OnDurable(func() {
				t.deleted.Store(true)
				e.mu.Lock()
				delete(e.topics, id)
				delete(e.byName, r.Name)
				e.mu.Unlock()
				e.host.TopicChanged(gone, true)
			})
			for _, p := range replicas {
				if err := tx.DropPartition(p); err != nil {
					return err
				}
			}
			return nil
		})
		switch {
		case errors.Is(err, errPartitionsAdded):
			continue
		case errors.Is(err, engine.ErrTopicDeleted):
			for _, p := range replicas { // see partition.Local
				e.Store.Forget(p)
			}
		case err == nil:
			e.host.CallTopicHooks(r.Name, 0, true)
		}
		return err
	}
}

// stored returns the topic's record including all earlier changes. The in-memory record is updated
// only once a change is durable, and the next change can start before then.
func (t *topic) stored(tx *store.Tx) (*record, error) {
	last := t.record.Load()
	v, ok, err := tx.Get(topicPrefix + last.Name)
	if err != nil {
		return nil, err
	}
	if ok {
		r, err := decode(topicPrefix+last.Name, v)
		if err != nil || r.ID == last.ID {
			return r, err
		}
	}
	return nil, engine.WithTopic(last.Name, engine.ErrTopicDeleted)
}

func decode(setting string, value []byte) (*record, error) {
	r := new(record)
	if err := json.Unmarshal(value, r); err != nil {
		return nil, fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, setting, err)
	}
	if r.Version > recordVersion {
		return nil, fmt.Errorf("%w: setting %q has version %d, this version reads up to %d", storetype.ErrNewerFormat, setting, r.Version, recordVersion)
	}
	if topicPrefix+r.Name != setting || len(r.PartitionIDs) == 0 {
		return nil, fmt.Errorf("%w: setting %q describes topic %q with %d partitions", storetype.ErrCorrupt, setting, r.Name, len(r.PartitionIDs))
	}
	return r, nil
}

func set(tx *store.Tx, r *record) error {
	v, err := json.Marshal(r)
	if err != nil {
		return engine.WithTopic(r.Name, err)
	}
	return tx.Set(topicPrefix+r.Name, v)
}

// takePartitionIDs allocates n ids that have never been used.
func takePartitionIDs(tx *store.Tx, n int) ([]base.PartitionID, error) {
	next, err := number(tx.Get(engine.NextPartitionIDSetting))
	if err != nil {
		return nil, fmt.Errorf("setting %q: %w", engine.NextPartitionIDSetting, err)
	}
	next = max(next, 1)
	ids := make([]base.PartitionID, n)
	for i := range ids {
		ids[i] = base.PartitionID(next + uint64(i))
	}
	return ids, tx.Set(engine.NextPartitionIDSetting, binary.BigEndian.AppendUint64(nil, next+uint64(n)))
}

func number(v []byte, ok bool, err error) (uint64, error) {
	switch {
	case err != nil || !ok:
		return 0, err
	case len(v) != 8:
		return 0, fmt.Errorf("%w: %d bytes, want 8", storetype.ErrCorrupt, len(v))
	}
	return binary.BigEndian.Uint64(v), nil
}

func (e *Engine) reserveProducerIDs() (first int64, err error) {
	err = e.Store.Update(func(tx *store.Tx) error {
		v, err := number(tx.Get(producerIDsSetting))
		if err != nil {
			return fmt.Errorf("setting %q: %w", producerIDsSetting, err)
		}
		// A rollback to a disk snapshot forgets reservations whose producers may still run. If two producers shared an
		// id, the batches of one would be dropped as duplicates of the other's.
		if skip := (1 + mathrand.Uint64N(1<<20)) * raftmeta.ProducerIDBlock; v < 1<<62 {
			v += skip
		}
		first = int64(v)
		return tx.Set(producerIDsSetting, binary.BigEndian.AppendUint64(nil, v+raftmeta.ProducerIDBlock))
	})
	return first, err
}

func (e *Engine) clusterID() (id string, err error) {
	err = e.Store.Update(func(tx *store.Tx) error {
		v, ok, err := tx.Get(clusterIDSetting)
		if err != nil || ok {
			id = string(v)
			return err
		}
		var b [16]byte
		_, _ = rand.Read(b[:]) // documented never to fail
		id = base64.RawURLEncoding.EncodeToString(b[:])
		return tx.Set(clusterIDSetting, []byte(id))
	})
	return id, err
}
