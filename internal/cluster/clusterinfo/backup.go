package clusterinfo

import (
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// overduePeriods is after how many of its periods a scheduled backup is overdue.
const overduePeriods = 3

// Configs has the stored configs of a Log.
type Configs interface {
	Configured(raftmeta.Resource) map[string]string
}

// LastBackup returns the value of properties.LastBackup, which is zero if it is not set.
func LastBackup(c Configs) properties.Backup {
	if b, ok := properties.ParseBackup(c.Configured(raftmeta.Resource{Kind: raftmeta.ResourceNode})[properties.LastBackup]); ok {
		return b
	}
	return properties.Backup{}
}

// BackupAlerts returns an alert if a scheduled backup is overdue. All nodes return the same text, so that
// clients show it once.
func BackupAlerts(last properties.Backup, now time.Time) []string {
	if last.EveryMs == 0 || now.Sub(last.Time)/overduePeriods <= last.Every() {
		return nil
	}
	return []string{fmt.Sprintf("the cluster backup is overdue: it is scheduled every %v, and the last was at %s; check \"leat cluster backup\", "+
		"or end the schedule by running it once with --bucket and without --every, or by deleting the cluster-wide broker property %s",
		last.Every(), last.Time.UTC().Format(time.RFC3339), properties.LastBackup)}
}
