package console_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/leattest"
)

// TestBrowserResetAcrossMarkers creates the user jürgen, who resets a group on a topic that transactions have written.
func TestBrowserResetAcrossMarkers(t *testing.T) {
	if os.Getenv("LEAT_CHECK_CONSOLE") == "" {
		t.Skip("make check-console runs it, with Chromium")
	}
	b, pictures := startBrowser(t), t.ArtifactDir()
	log := leattest.New(t, leattest.WithoutLeakCheck())
	order20 := importOrders(t, log)
	access := rootOnly
	access.SuperUsers = []string{"jürgen"}
	v := visit(t, "/", newConsole(t, log, console.Login(leat.WithKafkaAccess(access))))

	b.open(v.base + "users")
	b.fillIn("[name=password]", "user", "root", "password", "r00t")
	b.fillIn("[name=again]", "name", "jürgen", "password", "größe 42", "again", "größe 42")
	b.look(filepath.Join(pictures, "user.png"), "jürgen can log in")
	b.open(v.base + "login")
	b.fillIn("[name=password]", "user", "jürgen", "password", "größe 42")
	require.Contains(t, b.text("body"), "jürgen")
	b.look(filepath.Join(pictures, "overview.png"), "1 topic with 30 records")

	b.open(v.base + "group?name=billing")
	b.fillIn("select[name=to]", "to", "time", "time", order20)
	b.look(filepath.Join(pictures, "preview.png"), "10 records will be reprocessed")
	require.Equal(t, "10", b.text("tbody td:last-child"), "the new lag")
	b.fillIn("[name=plan]")
	b.look(filepath.Join(pictures, "group.png"), "lag of 10 records")
	require.Empty(t, b.takeErrors())
}
