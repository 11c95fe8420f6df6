package latepeers

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/statelog"
)

// peers is a Cluster in which node 2 leads shard 7.
type peers struct{ late, unfit, minority bool }

func (p peers) Late() []base.NodeID {
	if p.late {
		return []base.NodeID{2}
	}
	return nil
}

func (p peers) ReachesMajority() bool                  { return !p.minority }
func (p peers) Unfit(base.NodeID) bool                 { return p.unfit }
func (p peers) Replaceable(base.NodeID) []base.ShardID { return []base.ShardID{7} }

func TestUpdate(t *testing.T) {
	states := map[rune]peers{'.': {}, 'l': {late: true}, 'u': {unfit: true}, 'b': {late: true, unfit: true}, 'm': {true, true, true}}
	// Each character is a second. In want, "s" is shunned, and "I" is also ignored as a leader.
	for name, tc := range map[string]struct{ seconds, want string }{
		"late but fit":         {"llllll", "......"},
		"unfit but punctual":   {"uuuuuu", "......"},
		"without a majority":   {"mmmmmm", "......"},
		"ends when punctual":   {"buuuuuu", "ssIII.."},
		"ends with a majority": {"bmmmmmm", "ssIII.."},
		"lasts while late":     {"bllllll...lllllllll", "ssIIIIIssssssssssII"},
	} {
		t.Run(name, func(t *testing.T) {
			var s Set
			var got, logged strings.Builder
			faults := statelog.New(slog.New(slog.NewTextHandler(&logged, nil)), base.SystemClock{})
			for i, second := range tc.seconds {
				shunned, ignored := s.Update(states[second], faults, time.Unix(int64(i), 0))
				require.Subset(t, []base.NodeID{2}, shunned)
				require.Subset(t, map[base.ShardID]base.NodeID{7: 2}, ignored)
				got.WriteByte("Is."[slices.Index([]bool{len(ignored) > 0, len(shunned) > 0, true}, true)])
			}
			require.Equal(t, tc.want, got.String())
			require.Equal(t, strings.Contains(tc.want, "s"), strings.Contains(logged.String(), "peer=2"), logged.String())
		})
	}
}
