package console_test

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// browserTimeout bounds each response of the browser, generously for a busy machine.
const browserTimeout = time.Minute

// browser is a headless Chromium with one page, controlled over pipes with the DevTools protocol:
// https://chromedevtools.github.io/devtools-protocol/
type browser struct {
	t       *testing.T
	to      *os.File
	session string

	mu      sync.Mutex
	last    int
	answers map[int]chan message
	loaded  chan struct{} // receives a value for each page load
	errors  []string      // errors logged by the page
}

type message struct {
	ID        int             `json:"id,omitempty"`
	SessionID string          `json:"sessionId,omitempty"`
	Method    string          `json:"method,omitempty"`
	Params    json.RawMessage `json:"params,omitempty"`
	Result    json.RawMessage `json:"result,omitempty"`
	Error     *struct {
		Message string `json:"message"`
	} `json:"error,omitempty"`
}

// startBrowser starts Chromium, and stops it when the test ends.
func startBrowser(t *testing.T) *browser {
	path, err := exec.LookPath("chromium")
	require.NoError(t, err, "the browser's tests need Debian's package chromium, or the like")
	theirIn, ourOut, err := os.Pipe()
	require.NoError(t, err)
	ourIn, theirOut, err := os.Pipe()
	require.NoError(t, err)
	cmd := exec.Command(path, "--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage", "--hide-scrollbars", "--force-device-scale-factor=1",
		"--no-first-run", "--disable-background-networking", "--disable-component-update", "--lang=en-US",
		"--user-data-dir="+filepath.Join(t.TempDir(), "profile"), "--remote-debugging-pipe", "about:blank")
	cmd.ExtraFiles = []*os.File{theirIn, theirOut} // file descriptors 3 and 4
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	var output bytes.Buffer
	cmd.Stderr = &output
	require.NoError(t, cmd.Start())
	require.NoError(t, errors.Join(theirIn.Close(), theirOut.Close()))
	b := &browser{t: t, to: ourOut, answers: make(map[int]chan message), loaded: make(chan struct{}, 100)}
	read := make(chan struct{})
	go func() {
		defer close(read)
		b.read(ourIn)
	}()
	t.Cleanup(func() {
		b.call("Browser.close", nil, nil)
		_ = cmd.Wait()                                      // killed if it does not exit by itself
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // any remaining child processes
		_ = ourOut.Close()
		_ = ourIn.Close()
		<-read
		if t.Failed() {
			for line := range strings.Lines(output.String()) {
				if !strings.Contains(line, "dbus") { // noise from running without a desktop
					t.Log("chromium said: " + line)
				}
			}
		}
	})

	var target struct{ TargetID string }
	b.call("Target.createTarget", map[string]any{"url": "about:blank"}, &target)
	var attached struct{ SessionID string }
	b.call("Target.attachToTarget", map[string]any{"targetId": target.TargetID, "flatten": true}, &attached)
	b.session = attached.SessionID
	for _, domain := range []string{"Page", "Runtime", "Log"} {
		b.call(domain+".enable", nil, nil)
	}
	return b
}

// read dispatches the browser's messages until it exits.
func (b *browser) read(from *os.File) {
	r := bufio.NewReaderSize(from, 1<<20)
	for {
		line, err := r.ReadBytes(0)
		if err != nil {
			return
		}
		var m message
		if err := json.Unmarshal(line[:len(line)-1], &m); err != nil {
			b.note("malformed: " + err.Error())
			continue
		}
		b.mu.Lock()
		response := b.answers[m.ID]
		delete(b.answers, m.ID)
		b.mu.Unlock()
		switch {
		case response != nil:
			response <- m
		case m.Method == "Page.loadEventFired":
			b.loaded <- struct{}{}
		case m.Method == "Runtime.exceptionThrown":
			b.note(string(m.Params))
		case m.Method == "Log.entryAdded", m.Method == "Runtime.consoleAPICalled":
			var p struct {
				Type  string
				Entry struct{ Level string }
			}
			if json.Unmarshal(m.Params, &p) == nil && (p.Type == "error" || p.Entry.Level == "error") {
				b.note(string(m.Params))
			}
		}
	}
}

func (b *browser) note(err string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.errors = append(b.errors, err)
}

// takeErrors returns the errors on the browser's console since the last call.
func (b *browser) takeErrors() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	errs := b.errors
	b.errors = nil
	return errs
}

// call sends a DevTools command and waits for the response.
func (b *browser) call(method string, params, result any) {
	b.t.Helper()
	p, err := json.Marshal(params)
	require.NoError(b.t, err)
	if params == nil {
		p = nil
	}
	response := make(chan message, 1)
	b.mu.Lock()
	b.last++
	m := message{ID: b.last, Method: method, Params: p}
	if b.session != "" && method != "Browser.close" {
		m.SessionID = b.session
	}
	b.answers[m.ID] = response
	b.mu.Unlock()
	line, err := json.Marshal(&m)
	require.NoError(b.t, err)
	_, err = b.to.Write(append(line, 0))
	require.NoError(b.t, err, method)
	select {
	case m = <-response:
	case <-time.After(browserTimeout):
		require.FailNow(b.t, "the browser did not respond", method)
	}
	if m.Error != nil {
		require.FailNow(b.t, m.Error.Message, method)
	}
	if result != nil {
		require.NoError(b.t, json.Unmarshal(m.Result, result))
	}
}

// open navigates to url, and waits for the page to load.
func (b *browser) open(url string) {
	b.t.Helper()
	b.navigating(func() { b.call("Page.navigate", map[string]any{"url": url}, nil) })
}

// navigating calls do, which must cause a navigation, and waits for the page to load.
func (b *browser) navigating(do func()) {
	b.t.Helper()
	for len(b.loaded) > 0 {
		<-b.loaded
	}
	do()
	select {
	case <-b.loaded:
	case <-time.After(browserTimeout):
		require.FailNow(b.t, "the page did not load")
	}
}

// eval evaluates a script in the page, and awaits the result if it is a promise.
func (b *browser) eval(script string) string {
	b.t.Helper()
	var r struct {
		Result           struct{ Value any }
		ExceptionDetails json.RawMessage
	}
	b.call("Runtime.evaluate", map[string]any{"expression": script, "awaitPromise": true, "returnByValue": true, "userGesture": true}, &r)
	require.Empty(b.t, string(r.ExceptionDetails), script)
	return fmt.Sprint(r.Result.Value)
}

// until waits for the page to change so that a condition holds.
func (b *browser) until(condition string) {
	b.t.Helper()
	b.eval(`new Promise((done) => {
		const look = () => { if (` + condition + `) { watch.disconnect(); done(true); } };
		const watch = new MutationObserver(look);
		watch.observe(document, { subtree: true, childList: true, attributes: true, characterData: true });
		look();
	})`)
}

// text returns the visible text of an element.
func (b *browser) text(selector string) string {
	b.t.Helper()
	q, err := json.Marshal(selector)
	require.NoError(b.t, err)
	return b.eval("document.querySelector(" + string(q) + ")?.innerText ?? 'there is no ' + " + string(q))
}

// size sets the window size and the color scheme.
func (b *browser) size(width, height int, scheme string) {
	b.t.Helper()
	b.call("Emulation.setDeviceMetricsOverride", map[string]any{"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 500}, nil)
	b.call("Emulation.setEmulatedMedia", map[string]any{"features": []map[string]string{{"name": "prefers-color-scheme", "value": scheme}}}, nil)
}

// screenshot writes a PNG screenshot to file.
func (b *browser) screenshot(file string) {
	b.t.Helper()
	var r struct{ Data string }
	b.call("Page.captureScreenshot", map[string]any{"format": "png"}, &r)
	png, err := base64.StdEncoding.DecodeString(r.Data)
	require.NoError(b.t, err)
	require.NoError(b.t, os.MkdirAll(filepath.Dir(file), 0o755))
	require.NoError(b.t, os.WriteFile(file, png, 0o644))
}
