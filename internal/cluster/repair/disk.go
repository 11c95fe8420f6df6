package repair

import (
	"encoding/json"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// More than repairsMax repairs within repairsWithin indicate a failing disk, which would also damage the rebuilt data.
const (
	repairsMax    = 3
	repairsWithin = time.Hour
)

// These settings are JSON lists, and keep restarts from resetting the count.
const (
	// repairsSetting stores the times of this node's recent repairs, in Unix milliseconds.
	repairsSetting = "cluster-repairs"
	// filesSetting stores the base names of the files that were known to be damaged at the last repair.
	filesSetting = "cluster-repaired-files"
)

// diskWatch counts a node's repairs. One file can have batches of many shards, in which readers find the holes one by one.
// A repair therefore counts only if a file was found damaged since the last one.
type diskWatch struct {
	core   *core.Core
	atOpen []string // the damaged files that Open knew of
	// failingUntil is the time, in Unix milliseconds, until which more than repairsMax repairs are recent.
	failingUntil atomic.Int64
}

func (w *diskWatch) isFailing() bool { return w.core.Clock.Now().UnixMilli() < w.failingUntil.Load() }

func (w *diskWatch) describe() string {
	return fmt.Sprintf("disk of node %d is failing: it has needed more than %d repairs within an hour. Replace the disk, and start "+
		"the node with an empty directory, but not while another node is down or its replicas are being rebuilt", w.core.Self, repairsMax)
}

// update sets failingUntil, after counting a repair if repaired is set. A repair too many stops the node, unless Open has
// found its cause. So a node that is opened again runs until the disk damages yet another file.
func (w *diskWatch) update(repaired bool) error {
	var times []int64
	var counted []string
	if err := errors.Join(w.load(repairsSetting, &times), w.load(filesSetting, &counted)); err != nil {
		return err
	}
	now := w.core.Clock.Now().UnixMilli()
	times = slices.DeleteFunc(times, func(ms int64) bool { return ms > now || now-ms >= repairsWithin.Milliseconds() })
	var files []string
	if repaired {
		files = damagedFiles(w.core.Store)
	}
	if hasOthers(files, counted) {
		times = append(times, now)
		err := w.core.Store.Update(func(tx *store.Tx) error {
			return errors.Join(save(tx, repairsSetting, times), save(tx, filesSetting, files))
		})
		if err != nil {
			return err
		}
	}
	if len(times) <= repairsMax {
		w.failingUntil.Store(0)
		return nil
	}
	w.failingUntil.Store(times[len(times)-repairsMax-1] + repairsWithin.Milliseconds())
	if hasOthers(files, slices.Concat(counted, w.atOpen)) {
		w.core.Store.Stop(errors.New(w.describe()))
	}
	return nil
}

func (w *diskWatch) load(setting string, into any) error {
	v, ok, err := w.core.Store.Get(setting)
	if err != nil || !ok {
		return err
	}
	if err := json.Unmarshal(v, into); err != nil {
		return fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, setting, err)
	}
	return nil
}

func save(tx *store.Tx, setting string, value any) error {
	v, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return tx.Set(setting, v)
}

// damagedFiles returns the base names of the damaged files, including those that Open has salvaged.
func damagedFiles(s *store.Store) []string {
	files := s.DamagedValueFiles()
	for _, d := range s.Damages() {
		if d.File != "" {
			files = append(files, filepath.Base(d.File))
		}
	}
	slices.Sort(files)
	return slices.Compact(files)
}

// hasOthers reports whether one of files is not in known.
func hasOthers(files, known []string) bool {
	return slices.ContainsFunc(files, func(name string) bool { return !slices.Contains(known, name) })
}
