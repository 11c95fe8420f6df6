package db

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

const (
	// censusSetting holds census.times as JSON, so that a program that runs only briefly measures large key kinds too.
	censusSetting = "census"
	// The first sweep checks at statsPoll, for up to statsWait, whether Pebble has loaded the statistics of all sstables.
	statsPoll, statsWait = 50 * time.Millisecond, time.Second
)

// beginCensus prepares the first sweep after Open, which may be the only one of this process.
func (db *DB) beginCensus(ctx context.Context) error {
	for waited := time.Duration(0); waited < statsWait; waited += statsPoll {
		all, err := db.tableRuns()
		if err != nil {
			return err
		}
		if !slices.ContainsFunc(slices.Concat(all[:]...), func(r tableRun) bool { return r.unknown }) {
			break
		}
		if err := base.Sleep(ctx, base.SystemClock{}, statsPoll); err != nil {
			return err
		}
	}
	v, ok, err := db.Get(censusSetting)
	if err != nil && !errors.Is(err, storetype.ErrCorrupt) { // corruption is listed by Damages, and must not stop the sweeps
		return err
	}
	c := &db.census
	if !ok || json.Unmarshal(v, &c.storedTimes) != nil || c.storedTimes == nil {
		c.storedTimes = make(map[int]time.Time)
	}
	c.times = maps.Clone(c.storedTimes)
	return nil
}

// storeCensusTimes is called once the measured garbage is freed, or too small. Until then, the next process measures it again.
func (db *DB) storeCensusTimes() error {
	c := &db.census
	if maps.Equal(c.times, c.storedTimes) {
		return nil
	}
	v, err := json.Marshal(c.times)
	if err == nil {
		err = db.SetUnsynced(censusSetting, v)
	}
	if err == nil {
		c.storedTimes = maps.Clone(c.times)
	}
	return err
}
