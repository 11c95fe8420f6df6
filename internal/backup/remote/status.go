package remote

import (
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/backup/tier"
)

// lagAlert is by how much the backup's lag must exceed its interval for an alert.
const lagAlert = time.Minute

// Metrics mirrors leat.RemoteMetrics.
type Metrics struct {
	Backup            bool          `json:"backup"`
	BackupLag         time.Duration `json:"backup_lag_ns"`
	Restorable        time.Time     `json:"restorable,omitzero"`
	Fenced            bool          `json:"fenced"`
	BackupBytes       int64         `json:"backup_bytes"`
	Snapshots         int64         `json:"snapshots"`
	Gaps              int64         `json:"gaps"`
	BackupErrors      int64         `json:"backup_errors"`
	TieredBytes       int64         `json:"tiered_bytes"`
	MovedBytes        int64         `json:"moved_bytes"`
	TierErrors        int64         `json:"tier_errors"`
	DownloadedBytes   int64         `json:"downloaded_bytes"`
	DownloadErrors    int64         `json:"download_errors"`
	QueuedDownloads   int           `json:"queued_downloads"`
	Verified          time.Time     `json:"verified,omitzero"`
	VerifyErrors      int64         `json:"verify_errors"`
	BackupInterrupted bool          `json:"backup_interrupted"`
}

// HasBucket reports whether the Log has a bucket.
func (s *Service) HasBucket() bool { return s.o.Config != nil }

// Metrics returns the current metrics. It does not block.
func (s *Service) Metrics() (m Metrics) {
	if s.backup != nil {
		b := s.backup.Status()
		m = Metrics{Backup: true, BackupLag: b.Lag, Restorable: b.Restorable, Fenced: b.Fenced, BackupBytes: b.UploadedBytes,
			Snapshots: b.Snapshots, Gaps: b.Gaps, BackupErrors: b.Errors, Verified: b.Verified, VerifyErrors: b.VerifyErrors}
	}
	m.BackupInterrupted = s.interruption() != ""
	if s.tier != nil {
		t, c := s.tier.Metrics(), s.cache.Metrics()
		m.TieredBytes, m.MovedBytes, m.TierErrors = t.Bytes, t.UploadedBytes, t.Errors
		m.DownloadedBytes, m.DownloadErrors, m.QueuedDownloads = c.Bytes, c.Errors, c.Waiting
	}
	return m
}

// Alerts describes the faults that need an operator.
func (s *Service) Alerts() (all []string) {
	if alert := s.interruption(); alert != "" {
		all = append(all, alert)
	}
	if s.copied.Load() && s.boundTo() != "" {
		all = append(all, copiedAlert)
	}
	if s.clones.Cloned() {
		all = append(all, tier.ErrCloned.Error())
	}
	if err := s.unreserved.Load(); err != nil {
		all = append(all, fmt.Sprintf("the bucket cannot be used: %v", *err))
	}
	if s.o.Config == nil {
		for _, t := range s.catalog.All() {
			if t.Config().RemoteStorage {
				return append(all, fmt.Sprintf("topic %q uses tiered storage, but no bucket is configured here", t.Name))
			}
		}
	}
	if s.backup != nil {
		all = append(all, s.backup.Alerts()...)
		switch b := s.backup.Status(); {
		case b.Err != nil:
			all = append(all, fmt.Sprintf("the backup is failing, with a lag of %v: %v", b.Lag.Round(time.Second), b.Err))
		case b.Lag > s.writer.Interval+lagAlert:
			all = append(all, fmt.Sprintf("the backup has a lag of %v: the bucket is slower than the writes, or a large snapshot is being uploaded", b.Lag.Round(time.Second)))
		}
	}
	if s.tier != nil {
		if err := s.tier.Metrics().Err; err != nil {
			all = append(all, fmt.Sprintf("records cannot move to tiered storage, so the disk fills: %v", err))
		}
		if err := s.tier.Metrics().CollectErr; err != nil {
			all = append(all, fmt.Sprintf("expired segments cannot be deleted from tiered storage: %v", err))
		}
		if err := s.cache.Metrics().Err; err != nil {
			all = append(all, fmt.Sprintf("the last read from tiered storage failed: %v", err))
		}
	}
	return all
}
