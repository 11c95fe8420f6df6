package remote

import (
	"fmt"

	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/cluster/clusterinfo"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// checkInterruption finds out whether the directory has had a continuous backup that this Log does not continue, and reports it.
func (s *Service) checkInterruption() error {
	if s.backup != nil {
		return nil
	}
	if err := archive.NoteOpen(s.store, s.o.Clock.Now()); err != nil {
		return err
	}
	if expected, err := archive.Expected(s.store); err != nil || !expected {
		return err
	}
	if s.o.EndBackup {
		s.o.Logger.Info("ending the continuous backup; the bucket keeps its last state")
		return archive.End(s.store)
	}
	s.backupExpected.Store(true)
	if why := s.interruption(); why != "" {
		err := fmt.Errorf("%w: %s", storetype.ErrRemote, why)
		s.o.Logger.Error("the continuous backup is interrupted", "err", err)
		s.o.Calls.Go(func() { s.o.OnFailure(err, 0) })
	}
	return nil
}

// interruption returns the alert for a directory that has lost its backup, or "".
func (s *Service) interruption() string {
	var why string
	switch {
	case !s.backupExpected.Load(), s.o.Clustered && !clusterinfo.LastBackup(s.engine).Time.IsZero():
		return ""
	case s.o.Clustered:
		why = "a cluster has no continuous backup; " + archive.ClusterBackupAdvice
	case s.o.Config == nil:
		why = "no bucket is configured; set Config.Remote (--bucket) again"
	default:
		why = "its bucket is read-only; remove ReadOnly (--bucket-read-only)"
	}
	return "this directory is no longer backed up, because " + why + ". If that is intended, start once with Config.EndBackup (--end-backup)"
}
