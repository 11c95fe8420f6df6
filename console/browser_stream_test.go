package console_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func TestBrowserStream(t *testing.T) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	log := leattest.New(t, leattest.WithoutLeakCheck())
	var events []string
	for i := range 60 {
		events = append(events, fmt.Sprintf(`{"step":%d,"note":"<script>window.hit = 1</script>"}`, i+1))
	}
	appendEvents(t, log, leat.StringCodec(), "order-7", events...)
	base := visit(t, "/", newConsole(t, log)).base
	b := startBrowser(t)
	scratch := t.ArtifactDir()
	look := func(name, want string) { b.look(filepath.Join(scratch, name+".png"), want) }

	b.open(base + "stream?topic=orders")
	b.fillIn("form.query [name=key]", "key", "order-7")
	look("history", "at version 60, with 60 events")
	b.follow("[rel=next]")
	require.Equal(t, 10, b.number(`document.querySelectorAll("#records tbody tr").length`))
	b.eval(`document.querySelector("#records a").click()`)
	b.until(`document.querySelector("#records .record")`)
	look("event", `<script>window.hit = 1</script>`)
	require.Equal(t, "undefined", b.eval("typeof window.hit"))

	b.follow("button.danger")
	look("question", "This deletes 60 events")
	b.follow("#question button")
	look("deleted", "The earlier events were deleted.")
	require.Empty(t, b.takeErrors())
}
