package server

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
)

const (
	// runsSetting has a random name for each of the last runsMax Servers of a standalone Log that were dialed, separated by
	// spaces. An older copy of the directory lacks the later names.
	runsSetting = "dial-runs"
	runsMax     = 256
)

var errOtherData = fmt.Errorf("%w: the server has another Log than before, or a restored one; close the dialed Log, and dial again",
	engine.ErrForeignDirectory)

// serverRun is a Server's entry in runsSetting.
type serverRun struct {
	mu   base.WaitMutex
	name string // empty until it is durable
}

// Identity implements session.Service. A restored cluster has a new id, and a restored directory a new epoch.
func (s *Server) Identity(known string) (string, error) {
	data := s.Engine.Describe("").ID
	if data == "" {
		return "", fmt.Errorf("%w: %w", engine.ErrNotReady, cmp.Or(s.Store.Failure(), s.Engine.Err(), errors.New("the cluster id could not be stored")))
	}
	own, runs := "", []string{""}
	if s.Engine.Membership() == nil {
		epoch, _, err := s.Store.Get(engine.LeaderEpochSetting)
		if err == nil {
			own, runs, err = s.ownRun.record(s.Store, s.ReadOnly)
		}
		if err != nil || own == "" && known == "" { // the cluster id of a read-only Log may be only in memory
			return "", err
		}
		data = fmt.Sprintf("%s/%x/", data, epoch)
	}
	if last, same := strings.CutPrefix(known, data); known != "" && !(same && slices.Contains(runs, last)) {
		return "", errOtherData
	}
	return data + own, nil
}

// record stores the run's name at the first call, and returns it with all stored names. A read-only Log continues the
// last run, if there is one.
func (r *serverRun) record(s *store.Store, readOnly bool) (own string, all []string, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.name == "" && !readOnly {
		name := rand.Text()
		err := s.Update(func(tx *store.Tx) error {
			stored, _, err := tx.Get(runsSetting)
			if err != nil {
				return err
			}
			names := append(strings.Fields(string(stored)), name)
			return tx.Set(runsSetting, []byte(strings.Join(names[max(len(names)-runsMax, 0):], " ")))
		})
		if err != nil {
			return "", nil, err
		}
		r.name = name
	}
	stored, _, err := s.Get(runsSetting)
	all = strings.Fields(string(stored))
	if readOnly && len(all) > 0 {
		r.name = all[len(all)-1]
	}
	return r.name, append(all, r.name), err
}
