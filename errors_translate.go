package leat

import (
	"errors"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
)

// topicError annotates err with a topic name.
func topicError(topic string, err error) error { return engine.WithTopic(topic, err) }

// public translates an error of an internal package into this package's error types, keeping its
// topic annotation.
func public(err error) error {
	if err == nil {
		return nil // return early: the variables below allocate
	}
	if about, ok := err.(*engine.TopicError); ok {
		return topicError(about.Topic, public(about.Err))
	}
	var (
		config  *engine.ConfigError
		dir     *engine.DirectoryError
		leader  *engine.LeaderError
		replica *engine.NotEnoughReplicasError
		large   *produce.RecordTooLargeError
		invalid *produce.InvalidRecordError
		update  *produce.TxTooLargeError
		full    *store.DiskFullError
	)
	switch {
	case errors.As(err, &config):
		return &ConfigError{Property: config.Property, Value: config.Value, Rule: config.Rule}
	case errors.As(err, &dir):
		return (*DirectoryError)(dir)
	case errors.As(err, &leader):
		return replaceError(leader, (*LeaderError)(leader), err)
	case errors.As(err, &replica):
		return replaceError(replica, (*NotEnoughReplicasError)(replica), err)
	case errors.As(err, &full):
		own := DiskFullError(*full) // the store shares its error between callers
		return replaceError(full, &own, err)
	case errors.As(err, &large):
		return (*RecordTooLargeError)(large)
	case errors.As(err, &invalid):
		return (*InvalidRecordError)(invalid)
	case errors.As(err, &update):
		return (*TxTooLargeError)(update)
	}
	return err
}

// replaceError returns ours, the public equivalent of the internal error below. If err merely wraps
// below, as a timeout wraps its last cause, the result keeps err's message and also matches ours.
func replaceError(below, ours, err error) error {
	if err == below {
		return ours
	}
	return &reasonError{err, ours}
}

// reasonError is an engine error that also exposes the public equivalent of its cause to errors.As.
type reasonError struct {
	error
	ours error
}

func (e *reasonError) Unwrap() []error { return []error{e.ours, e.error} }
