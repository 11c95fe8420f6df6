package main

import (
	"bufio"
	"context"
	"encoding/json/v2"
	"errors"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

const (
	order   = "/customers/ada/orders/1"
	placed  = `{"Status":"placed","Cents":1999}`
	shipped = `{"Status":"shipped"}`
)

// client calls a shop of its own.
type client struct {
	*testing.T
	ctx    context.Context
	server *httptest.Server
}

func newClient(t *testing.T, options ...leattest.Option) *client {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	t.Cleanup(cancel)
	s, err := openShop(ctx, leattest.New(t, options...))
	require.NoError(t, err)
	server := httptest.NewServer(s.handler())
	t.Cleanup(server.Close)
	return &client{t, ctx, server}
}

func (c *client) send(method, path, header, value, body string) *http.Response {
	request, err := http.NewRequestWithContext(c.ctx, method, c.server.URL+path, strings.NewReader(body))
	require.NoError(c, err)
	request.Header.Set(header, value)
	response, err := c.server.Client().Do(request)
	require.NoError(c, err)
	c.Cleanup(func() { _ = response.Body.Close() })
	return response
}

// call checks the status of a response, and returns its body.
func (c *client) call(method, path, key, body string, want int) string {
	c.Helper()
	response := c.send(method, path, "Idempotency-Key", key, body)
	text, err := io.ReadAll(response.Body)
	assert.NoError(c, err)
	assert.Equal(c, want, response.StatusCode, "%s %s %s: %s", method, path, body, text)
	return string(text)
}

func (c *client) post(path, key, body string) string {
	c.Helper()
	return c.call("POST", path, key, body, http.StatusOK)
}

func (c *client) history(path string) (entries []entry) {
	require.NoError(c, json.Unmarshal([]byte(c.call("GET", path, "", "", http.StatusOK)), &entries))
	return entries
}

// total sums all days, because a test may run across midnight.
func (c *client) total() (sum Total) {
	var days map[string]Total
	require.NoError(c, json.Unmarshal([]byte(c.call("GET", "/totals", "", "", http.StatusOK)), &days))
	for _, day := range days {
		sum.Orders += day.Orders
		sum.Cents += day.Cents
	}
	return sum
}

// follow returns a function that checks the next server-sent event of the order, and returns its data.
func (c *client) follow(lastID string) (expect func(id, name string) string) {
	response := c.send("GET", order+"/events", "Last-Event-ID", lastID, "")
	require.Equal(c, "text/event-stream", response.Header.Get("Content-Type"))
	lines := bufio.NewScanner(response.Body)
	line := func() string {
		require.True(c, lines.Scan(), "the response has ended: %v", lines.Err())
		return lines.Text()
	}
	return func(id, name string) string {
		c.Helper()
		require.Equal(c, "id: "+id, line())
		require.Equal(c, "event: "+name, line())
		data := strings.TrimPrefix(line(), "data: ")
		require.Empty(c, line())
		return data
	}
}

func TestDemonstration(t *testing.T) {
	require.NoError(t, run("", ""))
}

func TestCommandRepeated(t *testing.T) {
	c := newClient(t)
	var retries sync.WaitGroup
	for range 8 {
		retries.Go(func() { assert.JSONEq(t, `{"Version":1}`, c.post(order, "a", placed)) })
	}
	retries.Wait()
	require.JSONEq(t, `{"Version":2}`, c.post(order, "b", shipped))
	require.JSONEq(t, `{"Version":1}`, c.post(order, "a", placed))
	require.Len(t, c.history(order), 2)
	require.Equal(t, Total{1, 1999}, c.total())
}

func TestCommandRejected(t *testing.T) {
	c := newClient(t)
	c.call("POST", order, "a", shipped, http.StatusConflict)
	c.call("GET", order, "", "", http.StatusNotFound)
	c.post(order, "a", placed)
	for _, bad := range []struct {
		key, body string
		want      int
	}{
		{"a", shipped, http.StatusConflict},
		{"b", placed, http.StatusConflict},
		{"b", `{}`, http.StatusConflict},
		{"", shipped, http.StatusBadRequest},
		{"\xff", shipped, http.StatusBadRequest},
		{"b", `{"Status":`, http.StatusBadRequest},
		{"b", `{"Status":"shipped","Cents":-1}`, http.StatusBadRequest},
		{"b", `{"Status":"shipped","Note":"` + strings.Repeat("x", maxBodyBytes) + `"}`, http.StatusBadRequest},
	} {
		c.call("POST", order, bad.key, bad.body, bad.want)
	}
	require.Len(t, c.history(order), 1)
}

func TestEventsResumed(t *testing.T) {
	c := newClient(t)
	live := c.follow("")
	c.post(order, "a", placed)
	live("1", "change")
	c.post(order, "b", shipped)
	live("2", "change")
	c.follow("1")("2", "change")

	c.call("DELETE", "/customers/ada", "", "", http.StatusOK)
	live("3", "deleted")
	c.post(order, "c", placed)
	live("4", "change")
	late := c.follow("1")
	late("3", "deleted")
	late("4", "change")
	require.Len(t, c.history(order), 1)
}

func TestEventsAfterUnknownID(t *testing.T) {
	c := newClient(t)
	c.post(order, "a", placed)
	ahead := c.follow("7")
	ahead("0", "reset")
	ahead("1", "change")
	for _, id := range []string{"x", "-1", "9223372036854775807"} {
		response := c.send("GET", order+"/events", "Last-Event-ID", id, "")
		require.Equal(t, http.StatusBadRequest, response.StatusCode, id)
	}
}

func TestNoteStaysText(t *testing.T) {
	c := newClient(t)
	c.post(order, "a", `{"Status":"placed","Note":"<b>ring</b>\n\nid: 9"}`)
	var got entry
	require.NoError(t, json.Unmarshal([]byte(c.follow("")("1", "change")), &got))
	require.Equal(t, "<b>ring</b>\n\nid: 9", got.Note)
	require.Equal(t, page, c.call("GET", order+"/live", "", "", http.StatusOK))
	require.NotContains(t, page, "innerHTML")
}

func TestEraseLeavesNoTrace(t *testing.T) {
	const (
		customer = "grace.hopper@example.com"
		note     = "leave it with the admiral"
		key      = "5f0c1b7e-retry-key"
	)
	dir := t.TempDir()
	c := newClient(t, leattest.WithDir(dir))
	paths := []string{"/customers/" + customer + "/orders/1", "/customers/" + customer + "/orders/2"}
	for _, path := range paths {
		c.post(path, key, `{"Status":"placed","Cents":100,"Note":"`+note+`"}`)
		c.post(path, "b", shipped)
	}
	c.post(order, "a", `{"Status":"placed","Cents":5,"Note":"second door on the left"}`)
	c.call("DELETE", "/customers/grace", "", "", http.StatusOK) // another customer, whose name is a prefix
	for _, text := range []string{customer, note, key} {
		require.NotEmpty(t, filesWith(t, dir, text), text)
	}

	c.call("DELETE", "/customers/"+customer, "", "", http.StatusOK)
	for _, text := range []string{customer, note, key} {
		require.Empty(t, filesWith(t, dir, text), text)
	}
	for _, path := range paths {
		c.call("GET", path, "", "", http.StatusNotFound)
	}
	require.NotEmpty(t, filesWith(t, dir, "second door on the left"))
	require.Len(t, c.history(order), 1)
	require.Equal(t, Total{3, 205}, c.total())
}

// filesWith returns the files below dir that contain text, even in compressed form.
func filesWith(t *testing.T, dir, text string) (paths []string) {
	require.NoError(t, filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() || entry.Name() == "LOCK" {
			return err
		}
		content, err := os.ReadFile(path)
		if errors.Is(err, fs.ErrNotExist) { // the running Log has removed it
			return nil
		}
		if plaintext.Contains(content, []byte(text)) {
			paths = append(paths, path)
		}
		return err
	}))
	return paths
}
