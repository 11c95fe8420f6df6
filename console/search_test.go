package console_test

import (
	"cmp"
	"fmt"
	"html"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

type stamped struct{ ms, partition, offset int }

var searchEpoch = time.Now().Add(-time.Hour).Truncate(time.Second).UTC()

// storeStamped fills topic t, and returns the records that contain "needle" in time order.
func storeStamped(t *testing.T, log *leat.Log, partitions, each int, ms func(offset int) int) (matches []stamped) {
	makeTopic(t, log, "t", partitions)
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(t, err)
	for partition := range partitions {
		for offset := range each {
			r, value := stamped{ms(offset), partition, offset}, "hay"
			if offset%8 != 7 {
				matches, value = append(matches, r), "needle"
			}
			p.Produce(t.Context(), leat.Record{Topic: "t", Partition: int32(partition), Value: []byte(value), Timestamp: searchEpoch.Add(time.Duration(r.ms) * time.Millisecond)}, nil)
		}
	}
	require.NoError(t, p.Close())
	slices.SortStableFunc(matches, func(a, b stamped) int { return cmp.Compare(a.ms, b.ms) })
	return matches
}

var (
	rowLink   = regexp.MustCompile(`offset=\d+&amp;partition=\d+`)
	rowStream = regexp.MustCompile(`data-stream="find\?([^"]*)"`)
)

func links(records []stamped) (out []string) {
	for _, r := range records {
		out = append(out, fmt.Sprintf("offset=%d&amp;partition=%d", r.offset, r.partition))
	}
	return out
}

// TestSearchPagesInTimeOrder pages through shuffled timestamps with many ties.
func TestSearchPagesInTimeOrder(t *testing.T) {
	for _, partitions := range []int{3, 70} { // 70 are not read at once
		seeded := rand.New(rand.NewPCG(1, 2))
		log := leattest.New(t, leattest.WithoutLeakCheck())
		all := storeStamped(t, log, partitions, 1200/partitions, func(int) int { return seeded.IntN(40) })
		newest := slices.Clone(all)
		slices.Reverse(newest)
		v := visit(t, "/", newConsole(t, log))
		for from, want := range map[string][]stamped{
			"newest": newest, "oldest": all,
			"offset&offset=3": slices.DeleteFunc(slices.Clone(all), func(r stamped) bool { return r.offset < 3 }),
			"time&time=" + searchEpoch.Add(9*time.Millisecond).Format(time.RFC3339Nano): slices.DeleteFunc(slices.Clone(all), func(r stamped) bool { return r.ms < 9 }),
		} {
			require.Greater(t, len(want), 500)
			page := "records?topic=t&text=needle&from=" + from
			for part := range slices.Chunk(want, 500) {
				require.NotEmpty(t, page, from)
				rows, last := v.find(html.UnescapeString(rowStream.FindStringSubmatch(v.see(page))[1]))
				require.Equal(t, links(part), rowLink.FindAllString(rows, -1), page)
				require.Equal(t, last.Total, last.Scanned, page)
				page = last.Next
			}
			require.Empty(t, page, from)
		}
	}
}

// TestSearchSkipsOlderRecords ends a newest-first search early, and still finds a record whose
// timestamp is far ahead of its neighbors'.
func TestSearchSkipsOlderRecords(t *testing.T) {
	log := leattest.New(t)
	all := storeStamped(t, log, 1, 6000, func(offset int) int {
		if offset == 3000 {
			return 9000
		}
		return offset
	})
	slices.Reverse(all)
	v := visit(t, "/", newConsole(t, log))
	rows, last := v.find("topic=t&text=needle")
	require.Equal(t, links(all[:500]), rowLink.FindAllString(rows, -1))
	require.EqualValues(t, 3000, last.Scanned)

	// Exactly one page of matches has no next page.
	rest := all[len(all)-501]
	_, last = v.find(fmt.Sprintf("topic=t&text=needle&at=%d:0:%d", searchEpoch.UnixMilli()+int64(rest.ms), rest.offset))
	require.Equal(t, 500, last.Found)
	require.Empty(t, last.Next)

	for at := range strings.FieldsSeq("x 1:2 1:2:3:4 1:9999999999:3") {
		status, _, _ := v.open("find?topic=t&text=needle&at=" + at)
		require.Equal(t, http.StatusBadRequest, status, at)
	}
}
