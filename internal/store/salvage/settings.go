package salvage

import (
	"bytes"
	"encoding/json"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/keys"
)

// settings restores the settings from their copy, or the copy from the settings.
func (r *refill) settings(doubts spans) error {
	kind := doubts[0].from[0]
	for _, s := range doubts {
		source := s.asKind(keys.KindMeta + keys.KindMetaCopy - kind)
		if err := errors.Join(r.need(source), r.clear(s)); err != nil {
			return err
		}
		err := r.each(source, func(it *pebble.Iterator) error {
			v, err := it.ValueAndErr()
			if err != nil {
				return err
			}
			return r.set(append([]byte{kind}, it.Key()[1:]...), v)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// alterSetting decodes a setting, if it exists, into value, calls alter, and stores value again.
func (r *refill) alterSetting(name string, value any, alter func()) error {
	key := keys.Meta(name)
	v, err := r.get(key)
	if err == nil && v != nil {
		err = json.Unmarshal(v, value)
	}
	if err != nil {
		return err
	}
	alter()
	v, err = json.Marshal(value)
	if err != nil {
		return err
	}
	spare := bytes.Clone(key)
	spare[0] = keys.KindMetaCopy
	return errors.Join(r.set(key, v), r.set(spare, v))
}
