package console_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestAggregates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log := leattest.New(t, leattest.WithoutLeakCheck())
		program := leattest.Dial(t, log)
		fixture.OpenAggregates(t, program)
		v := visitInMemory(t, newConsole(t, log, console.WithSharedTemplates()))
		require.Contains(t, words(v.see("topics")), "usage.v1 calls running 0 0 0 usage.v2 calls failed "+fixture.AggregateFailure+" 3 0 0")
		overview := words(v.see(""))
		require.Equal(t, 1, strings.Count(overview, "usage.v2 has stopped: "+fixture.AggregateFailure))
		require.NotContains(t, overview, "Group usage")
		require.Contains(t, v.see(""), `href="aggregate?name=usage.v2"`)

		stopped := v.see("aggregate?name=usage.v2")
		require.Contains(t, words(stopped), "failed 1 3 0 0")
		require.Contains(t, stopped, `href="record?offset=1&amp;partition=0&amp;topic=calls"`)
		require.NotContains(t, v.see("groups"), "usage.v")
		require.Contains(t, words(v.see("group?name=usage.v2")), "failed 1 3 0 0")
		for _, page := range []string{"table?topic=%s", "records?topic=%s", "record?topic=%s&partition=0&offset=0", "topic?name=%s"} {
			require.Contains(t, words(v.see(fmt.Sprintf(page, "usage.v2"))), "may not be current: aggregate usage.v2 has stopped", page)
			require.NotContains(t, v.see(fmt.Sprintf(page, "usage.v1")), "may not be current", page)
		}

		_, refused := v.submit("aggregate?name=usage.v2", "name", "usage.v2")
		require.Contains(t, refused, "a process has the aggregate open")
		require.NoError(t, program.Close())
		time.Sleep(time.Minute) // the console looks again
		_, question := v.submit("aggregate?name=usage.v2", "name", "usage.v2")
		require.Contains(t, question, "still has all records")
		require.NoError(t, fixture.Partition(t, log, "calls", 0).DeleteRecords(t.Context(), 1))
		time.Sleep(time.Minute)
		_, question = v.agree("aggregate?name=usage.v2", question)
		require.Contains(t, question, "cannot be built again")
		_, done := v.agree("aggregate?name=usage.v2", question)
		require.Contains(t, words(done), "usage.v2 was deleted")
	})
}

func TestBrowserAggregates(t *testing.T) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	scratch := t.TempDir()
	log := leattest.New(t, leattest.WithoutLeakCheck())
	program := leattest.Dial(t, log)
	fixture.OpenAggregates(t, program)
	base := visit(t, "/", newConsole(t, log)).base
	b := startBrowser(t)
	look := func(name, want string) { b.look(filepath.Join(scratch, name+".png"), want) }

	b.open(base)
	look("alert", "deploy a program that can fold it")
	b.follow(`main a[href^="aggregate"]`)
	look("aggregate", fixture.AggregateFailure)
	b.follow(`main a[href^="record?"]`)
	look("record", "calls")
	b.open(base + "table?topic=usage.v2")
	look("rows", "may not be current")
	require.NoError(t, program.Close())
	b.open(base + "aggregate?name=usage.v2")
	b.until(`document.querySelector("[data-name=processes]").innerText == "0"`)
	b.follow("#delete button")
	look("question", "Delete aggregate usage.v2?")
	require.Empty(t, b.takeErrors())
}
