package leat

import (
	"github.com/leatlog/leat/internal/consume"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/process"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/update"
)

// topicError annotates err with a topic name.
func topicError(topic string, err error) error { return engine.WithTopic(topic, err) }

// public prepares an error of an internal package for the program. It converts a mirror of one of this package's
// error types, so that a type assertion works. errors.As also finds wrapped ones; see base.AsPublic.
func public(err error) error {
	switch e := err.(type) {
	case *engine.TopicError:
		return topicError(e.Topic, public(e.Err))
	case *engine.ConfigError:
		return (*ConfigError)(e)
	case *engine.InvalidNameError:
		return (*InvalidNameError)(e)
	case *engine.DirectoryError:
		return (*DirectoryError)(e)
	case *engine.OffsetOutOfRangeError:
		return (*OffsetOutOfRangeError)(e)
	case *engine.LeaderError:
		return (*LeaderError)(e)
	case *engine.NotEnoughReplicasError:
		return (*NotEnoughReplicasError)(e)
	case *consume.CorruptRecordsError:
		return (*CorruptRecordsError)(e)
	case *produce.RecordTooLargeError:
		return (*RecordTooLargeError)(e)
	case *produce.InvalidRecordError:
		return (*InvalidRecordError)(e)
	case *produce.TxTooLargeError:
		return (*TxTooLargeError)(e)
	case *update.ContentionError:
		return (*ContentionError)(e)
	case *update.ConflictError:
		return (*ConflictError)(e)
	case *process.ProcessError:
		return (*ProcessError)(e)
	case *store.DiskFullError:
		return new(DiskFullError(*e)) // the store shares its error between callers
	}
	return err
}
