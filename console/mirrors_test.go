package console_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
)

// commitMirror commits the state of partition 0 of the topic sales, as a mirror would.
func commitMirror(t *testing.T, log *leat.Log, name string, next int64, s mirrorstate.State) {
	t.Helper()
	s.Source, s.Next, s.Topic = "id", next, "all-sales"
	metadata, err := s.Encode()
	require.NoError(t, err)
	require.NoError(t, log.SetGroupOffsets(t.Context(), mirrorstate.SourcePrefix+name,
		map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "sales"}: {Offset: leat.Offset(next), Metadata: metadata}}))
}

func TestMirrorStatusWithoutMembers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, leattest.WithoutLeakCheck())
		makeTopic(t, log, "sales", 2)
		store(t, log, "sales", 0, "a", "b", "c")
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		ago := func(d time.Duration) mirrorstate.Time { return mirrorstate.Time(time.Now().Add(-d).UnixMilli()) }
		const day = 24 * time.Hour
		for _, tt := range []struct {
			next       int64
			state      mirrorstate.State
			row, alert string
		}{
			{3, mirrorstate.State{Copied: ago(time.Hour)}, "60 min ago 0 – none", "No alerts."},
			{1, mirrorstate.State{}, "none 0 – none", "Mirror m is not running; its lag is 2 records. Start the mirror"},
			{3, mirrorstate.State{Error: "<b>no</b>\x1b"}, `none 0 – <b>no</b>\x1b`, `Mirror m is not running; its lag is 0 records. Its last known error: <b>no</b>\x1b`},
			{3, mirrorstate.State{Stopped: "recreated"}, "none 0 – recreated", "Its last known error: recreated"},
			{3, mirrorstate.State{Reset: true, Error: "refused"}, "none 0 – refused", "Its last known error: refused"},
			{3, mirrorstate.State{Lost: 1200, LostAt: ago(6 * day)}, "none 1,200, last 6 days ago – none", "Mirror m has lost records in the last 7 days: they were deleted from sales"},
			{3, mirrorstate.State{Lost: 1200, LostAt: ago(8 * day)}, "none 1,200, last 8 days ago – none", "No alerts."},
			{3, mirrorstate.State{DeletionsMissing: true}, "none 0 may be missing none", "Mirror m may have missed deletions in sales"},
		} {
			commitMirror(t, log, "m", tt.next, tt.state)
			time.Sleep(time.Second) // the snapshot expires
			page, overview := v.see("group?name=leat-mirror.m"), v.see("")
			require.Contains(t, words(page), "The mirror is not running. This is its last known status.")
			require.Contains(t, words(page), "Last known error sales 0 all-sales "+tt.row+" sales 1 unknown")
			require.Contains(t, words(overview), tt.alert)
			require.NotContains(t, overview, "consumers")
			require.NotContains(t, page+overview, "<b>no")
		}

		_, err := log.ResetGroupOffsets(t.Context(), "leat-mirror.m", leat.Earliest, "sales")
		require.NoError(t, err)
		time.Sleep(time.Second)
		require.Contains(t, words(v.see("group?name=leat-mirror.m")), "sales 0 unknown: no status was committed")

		for n := range 6 {
			commitMirror(t, log, fmt.Sprint("other", n), 0, mirrorstate.State{})
		}
		time.Sleep(time.Second)
		require.Contains(t, words(v.see("")), "2 more mirrors have alerts.")
	})
}

func TestRunningMirror(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		source, target := leattest.New(t, leattest.WithoutLeakCheck()), leattest.New(t, leattest.WithoutLeakCheck())
		makeTopic(t, source, "sales", 1)
		store(t, source, "sales", 0, "a", "b")
		m, err := mirror.New(mirror.Local(source), mirror.Local(target), mirror.Config{
			Name: "m", Topics: map[string]string{"sales": "all-sales"}, ExactlyOnce: true, Logger: slog.New(slog.DiscardHandler),
			Map: func(r *leat.Record) (bool, error) {
				if string(r.Value) == "bad" {
					return false, errors.New("no price")
				}
				return true, nil
			}})
		require.NoError(t, err)
		ctx, stop := context.WithTimeout(t.Context(), time.Hour)
		ran := make(chan error, 1)
		go func() { ran <- m.Run(ctx) }()
		defer func() { stop(); require.NoError(t, <-ran) }()
		require.NoError(t, m.Flush(ctx))
		time.Sleep(time.Second) // Flush does not wait for the markers of the last transaction

		v := visitInMemory(t, newConsole(t, source, console.WithSharedTemplates()))
		require.Contains(t, words(v.see("group?name=leat-mirror.m")), "Deletions Error sales 0 all-sales now 0 – none")
		require.Contains(t, words(v.see("")), "No alerts.")

		store(t, source, "sales", 0, "bad")
		time.Sleep(10 * time.Second)
		require.Regexp(t, "Mirror m has an error: .*sales/0@2.*no price", words(v.see("")))
		require.Regexp(t, "all-sales .* ago 0 – .*no price", words(v.see("group?name=leat-mirror.m")))

		store(t, target, "all-sales", 0, "from", "another", "store")
		hub := visitInMemory(t, newConsole(t, target, console.WithSharedTemplates()))
		require.Contains(t, words(hub.see("")), "No alerts.")
		for _, page := range []string{"", "groups", "topic?name=all-sales"} {
			require.Contains(t, words(hub.see(page)), "leat-mirror-checkpoints.m no members –", page)
		}
		page := words(hub.see("group?name=leat-mirror-checkpoints.m"))
		require.Contains(t, page, "stores the checkpoints of the exactly-once mirror m")
		require.NotContains(t, page, "lag of")
	})
}

func TestMirrorThatHasNeverReachedItsTarget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, leattest.WithoutLeakCheck())
		makeTopic(t, log, "sales", 1)
		store(t, log, "sales", 0, "a")
		down := kgo.Dialer(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("link is down") })
		m, err := mirror.New(mirror.Local(log), mirror.Remote(kgo.SeedBrokers("hub.invalid:1"), down),
			mirror.Config{Name: "m", Topics: map[string]string{"sales": ""}, Logger: slog.New(slog.DiscardHandler)})
		require.NoError(t, err)
		ctx, stop := context.WithCancel(t.Context())
		ran := make(chan error, 1)
		go func() { ran <- m.Run(ctx) }()
		defer func() { stop(); require.NoError(t, <-ran) }()
		time.Sleep(time.Minute)
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		require.Regexp(t, "Mirror m has an error: .*link is down", words(v.see("")))
	})
}

func TestMirrorFallingBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, leattest.WithoutLeakCheck())
		makeTopic(t, log, "sales", 1)
		member, err := log.JoinGroup(t.Context(), "leat-mirror.m", []string{"sales"}) // commits nothing
		require.NoError(t, err)
		defer func() { require.NoError(t, member.Close()) }()
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		var overview string
		for range 10 {
			store(t, log, "sales", 0, "a")
			time.Sleep(5 * time.Second)
			overview = words(v.see(""))
		}
		require.Contains(t, overview, "Mirror m is falling behind: its lag is 10 records and growing. Check its link")
		require.NotContains(t, overview, "Add consumers")
	})
}
