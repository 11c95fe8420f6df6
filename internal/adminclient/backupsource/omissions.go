package backupsource

import (
	"fmt"
	"strings"

	"github.com/leatlog/leat/raftmeta"
)

// omissions is what a backup lacks.
type omissions struct {
	leftOut []string
	lost    []string                // the kinds of data in leftOut that the source is known to have, apart from users
	unread  []raftmeta.ResourceKind // see backup.Contents.Unread
}

// LeftOut describes the data that the finished backup omits.
func (s *Source) LeftOut() []string { return s.leftOut }

// Incomplete returns an error if the source has data that the finished backup cannot store.
func (s *Source) Incomplete() error {
	if len(s.lost) == 0 {
		return nil
	}
	return fmt.Errorf("the backup is stored, but is incomplete in its %s; recreate what it omits after a restore: %s",
		strings.Join(s.lost, " and "), strings.Join(s.leftOut, "; "))
}
