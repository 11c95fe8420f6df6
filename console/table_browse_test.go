package console_test

import (
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/wire/tableapi"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// storeNumberedRows creates the table t with 100 keys that start with a/, 120 long ones with b/, and 1 with c/.
func storeNumberedRows(t *testing.T, log *leat.Log) (values []string) {
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 6, CleanupPolicy: leat.Compact, Table: true})
	require.NoError(t, err)
	table, err := log.Table(t.Context(), "t")
	require.NoError(t, err)
	var keys []string
	for i := range 220 {
		key := fmt.Sprint("a/", i) // some are prefixes of others
		if i >= 100 {
			key = fmt.Sprint("b/", i, strings.Repeat("\xff", 1000))
		}
		keys = append(keys, key)
	}
	keys = append(slices.Sorted(slices.Values(keys)), "c/")
	for i := range keys {
		values = append(values, fmt.Sprint("row-", i))
	}
	require.NoError(t, log.Update(t.Context(), func(tx *leat.Tx) error {
		for i, key := range keys {
			if err := tx.Put(table, []byte(key), []byte(values[i])); err != nil {
				return err
			}
		}
		return nil
	}))
	return values
}

// turnPages follows the links with a relation, and returns the values on each page and the last page's address.
func turnPages(v *visitor, page, rel string) (pages [][]string, last string) {
	for {
		require.Less(v.t, len(page), 100)
		body := v.see(page)
		pages = append(pages, regexp.MustCompile(`row-\d+`).FindAllString(body, -1))
		link := regexp.MustCompile(`href="([^"]+)" rel="` + rel + `"`).FindStringSubmatch(body)
		if link == nil {
			return pages, page
		}
		page = html.UnescapeString(link[1])
	}
}

func checkPagesOfRows(t *testing.T, v *visitor, values []string) {
	for query, want := range map[string][]string{"": values, "&match=prefix&key=a/": values[:100], "&match=prefix&key=622f&encoding=hex": values[100:220]} {
		forward, last := turnPages(v, "table?topic=t"+query, "next")
		require.Equal(t, slices.Collect(slices.Chunk(want, 50)), forward, query)
		backward, _ := turnPages(v, last, "prev")
		slices.Reverse(backward)
		require.Equal(t, forward, backward, query)
	}
}

func TestTableBrowse(t *testing.T) {
	log := leattest.New(t)
	values := storeNumberedRows(t, log)
	proxy := kafkatest.NewProxy(t, leattest.ServeKafka(t, log))
	var mu sync.Mutex
	var responses []int // the rows in each
	proxy.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if resp, ok := resp.(*kmsg.DescribeProducersResponse); ok {
			field, _ := tableapi.Field(&resp.UnknownTags)
			page, _ := tableapi.ParsePage(field)
			mu.Lock()
			defer mu.Unlock()
			responses = append(responses, len(page.Rows))
		}
	})
	c, err := console.Connect([]kgo.Opt{kgo.SeedBrokers(proxy.Addr())}, console.WithSharedTemplates())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	v := visit(t, "/", c)
	for _, query := range []string{"", "&from=62", "&to=63"} {
		v.see("table?topic=t" + query)
	}
	mu.Lock()
	got := slices.Clone(responses)
	mu.Unlock()
	require.Equal(t, []int{0, 51, 0, 51, 0, 51}, got, "a page reads the key shape, and one row more than it shows")

	checkPagesOfRows(t, v, values)
	require.Contains(t, words(v.see("table?topic=t&match=prefix&key=63&encoding=hex")), "632f row-220")
	require.Contains(t, v.see("table?topic=t&match=prefix&key=d"), "no row with this prefix")
	require.Contains(t, v.see("table?topic=t&from=64"), "no further rows")
	for _, query := range []string{"from=xy", "match=prefix&key=b&to=61"} {
		status, _, _ := v.open("table?topic=t&" + query)
		require.Equal(t, http.StatusBadRequest, status, query)
	}
}

func TestTableBrowseInCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := replicationtest.NewCluster(t, 3)
		values := storeNumberedRows(t, nodes.Node(1))
		checkPagesOfRows(t, visitInMemory(t, newConsole(t, nodes.Node(2), console.WithSharedTemplates())), values)
	})
}
