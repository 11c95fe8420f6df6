package privacy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/plaintext"
)

const (
	headerBytes = 64
	fileMagic   = "\x00leaten1"
)

// An observer sees every byte that is ever written to some disks, like someone who takes an image of them all the time. It thus
// also sees the files that exist only for a moment, and the writes that a crash loses.
type observer struct {
	mu       sync.Mutex
	kinds    map[string]bool     // of the files that were written
	leaks    map[string]bool     // the kinds with the secret
	plain    map[string]bool     // the kinds that have no header
	streams  map[string]*written // by header
	reusedIn []string
}

// written has the bytes that a key stream has encrypted.
type written struct {
	data []byte
	used []bool
}

func newObserver() *observer {
	return &observer{kinds: make(map[string]bool), leaks: make(map[string]bool), plain: make(map[string]bool), streams: make(map[string]*written)}
}

// requireSecrecy checks that the secret never reached a disk, that no key stream encrypted two texts, and that files of some
// kinds were written.
func (o *observer) requireSecrecy(t *testing.T, kinds ...string) {
	t.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	require.Empty(t, o.leaks)
	require.Empty(t, o.reusedIn)
	for kind := range o.plain {
		require.Contains(t, []string{"SYNCED", "BACKUP", keysFile, keysFile + ".new", "marker.format-version.N.N"}, path.Base(kind))
	}
	for _, want := range kinds {
		found := false
		for kind := range o.kinds {
			found = found || regexp.MustCompile(want).MatchString(kind)
		}
		require.True(t, found, "no file matches %s among %v", want, o.kinds)
	}
}

var digits = regexp.MustCompile(`[0-9][0-9A-F]*`)

func (o *observer) saw(name string, header, p []byte, at int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	kind := digits.ReplaceAllString(name, "N")
	o.kinds[kind] = true
	if plaintext.Contains(p, []byte(secret)) || bytes.Contains([]byte(name), []byte(secret)) {
		o.leaks[kind] = true
	}
	if !bytes.HasPrefix(header, []byte(fileMagic)) {
		o.plain[kind] = true
		return
	}
	w := o.streams[string(header)]
	if w == nil {
		w = new(written)
		o.streams[string(header)] = w
	}
	missing := max(0, int(at)+len(p)-len(w.data))
	w.data, w.used = append(w.data, make([]byte, missing)...), append(w.used, make([]bool, missing)...)
	data, used := w.data[at:], w.used[at:]
	for i, b := range p {
		if used[i] && data[i] != b {
			o.reusedIn = append(o.reusedIn, fmt.Sprint(name, " at ", at+int64(i)))
			return
		}
		data[i], used[i] = b, true
	}
}

func (o *observer) watch(disk vfs.FS) vfs.FS { return observedFS{disk, o} }

type observedFS struct {
	vfs.FS
	o *observer
}

func (s observedFS) Unwrap() vfs.FS { return s.FS }

func (s observedFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.Create(name, c)
	return s.wrap(name, f, err)
}

func (s observedFS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := s.FS.ReuseForWrite(from, to, c)
	return s.wrap("recycled "+to, f, err)
}

func (s observedFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.OpenReadWrite(name, c, opts...)
	return s.wrap(name, f, err)
}

func (s observedFS) wrap(name string, f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &observedFile{File: f, o: s.o, name: name}, nil
}

type observedFile struct {
	vfs.File
	o      *observer
	name   string
	header []byte
	at     int64
}

func (f *observedFile) Write(p []byte) (int, error) {
	f.observe(p, f.at)
	n, err := f.File.Write(p)
	f.at += int64(n)
	return n, err
}

func (f *observedFile) WriteAt(p []byte, at int64) (int, error) {
	f.observe(p, at)
	return f.File.WriteAt(p, at)
}

func (f *observedFile) observe(p []byte, at int64) {
	switch {
	case len(p) == 0:
		return
	case at == 0:
		f.header = bytes.Clone(p[:min(len(p), headerBytes)])
	case f.header == nil:
		header, err := io.ReadAll(io.NewSectionReader(f.File, 0, headerBytes))
		if err != nil {
			return // the power is off, and the write fails too
		}
		f.header = header
	}
	f.o.saw(f.name, f.header, p, at)
}

// garbling changes a byte in the first download of each snapshot file.
type garbling struct {
	leat.Bucket
	seen sync.Map
}

func (g *garbling) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	body, err := g.Bucket.Read(ctx, name, offset, length)
	if _, again := g.seen.LoadOrStore(name, nil); err != nil || again || !strings.HasPrefix(name, "files/") {
		return body, err
	}
	data, err := io.ReadAll(body)
	if len(data) > 0 {
		data[len(data)/2] ^= 1
	}
	return io.NopCloser(bytes.NewReader(data)), errors.Join(err, body.Close())
}
