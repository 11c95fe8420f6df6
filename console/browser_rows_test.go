package console_test

import (
	"fmt"
	"net/url"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/registrytest"
	"github.com/leatlog/leat/leattest"
)

// browseRows is the part of TestBrowser about the rows of tables, and decoded records.
func browseRows(t *testing.T, b *browser, pictures string) {
	log := leattest.New(t, leattest.WithoutLeakCheck())
	storeFramed(t, log, "orders")
	rows := make(map[orderKey]string)
	for i := range 180 {
		rows[orderKey{[]string{"ada", "barbara", "grace"}[i%3], int64(1000 + i)}] = fmt.Sprintf(`{"item":%q,"count":%d}`, []string{"lamp", "chair", "desk", "clock", "rug"}[i%5], 1+i%4)
	}
	base := visit(t, "/", newConsole(t, log, storeOrders(t, log, "purchases", rows, nil), withRegistry(t, registrytest.Start(t).URL))).base

	for scheme, width := range map[string]int{"light": 1280, "dark": 390} {
		b.size(width, 800, scheme)
		for _, page := range []string{"table?topic=purchases", "table?topic=purchases&key=none", "records?topic=orders",
			"record?topic=orders&partition=0&offset=0", "record?topic=orders&partition=0&offset=4"} {
			b.open(base + page)
			require.LessOrEqual(t, b.number("document.documentElement.scrollWidth"), width, "%s is wider than the window", page)
			require.Equal(t, "", b.eval(nameless), page)
		}
	}

	// Browse by prefix, turn the page, and expand a row.
	b.size(1200, 640, "light")
	b.open(base + "table?topic=purchases")
	b.navigating(func() {
		b.eval(`(() => {
			const form = document.querySelector("form.query");
			form.elements.key.value = "bar";
			form.requestSubmit();
		})()`)
	})
	require.Equal(t, 50, b.number(`document.querySelectorAll("#rows tr").length`))
	b.navigating(func() { b.eval(`document.querySelector("[rel=next]").click()`) })
	require.Equal(t, 10, b.number(`document.querySelectorAll("#rows tr").length`))
	b.screenshot(filepath.Join(pictures, "rows.png"))
	b.eval(`document.querySelector("#rows a").click()`)
	b.until(`document.querySelector("#rows .record")`)
	require.Contains(t, b.text("#rows .record dl"), `{"Customer":"barbara","Number":1151}`)

	// Decoded fields are searched, and stay text.
	b.open(base + "records?topic=orders&where=json&name=note&text=" + url.QueryEscape("<script>window.hit = \"1\"</script>\x1b"))
	b.until(`document.querySelector("#stop").hidden`)
	require.Contains(t, b.text("#found"), "1 record found")
	b.eval(`document.querySelector("#rows a").click()`)
	b.until(`document.querySelector("#rows .record")`)
	require.Contains(t, b.text("#rows .tree"), `<script>window.hit = "1"</script>`)
	require.Equal(t, "undefined", b.eval("typeof window.hit"))

	b.size(1200, 860, "light")
	b.open(base + "records?topic=orders&from=oldest")
	b.eval(`document.querySelector("#rows a").click()`)
	b.until(`document.querySelector("#rows .record")`)
	b.screenshot(filepath.Join(pictures, "decoded.png"))
	require.Empty(t, b.takeErrors())
}
