package archive

import (
	"context"
	"strings"
)

// A corrupt object stays in the bucket after its replacement, and passes every probe. If the replacement or its manifest is
// lost too, the next repair must not take that object for the work of an interrupted snapshot.

// replacements tells which objects an earlier repair may have replaced.
type replacements struct {
	epoch uint64          // of the base snapshot
	files map[string]bool // by withoutSum: those of that snapshot, and those that the bucket has more than once
	named map[string]bool // the objects of that snapshot
}

func (u *upload) findReplacements(known map[fileKey]file) replacements {
	r := replacements{u.base.Epoch, make(map[string]bool), make(map[string]bool)}
	for _, f := range known {
		r.files[withoutSum(f.suffix())] = true
		for _, o := range f.objects() {
			r.named[o.name()] = true
		}
	}
	for suffix := range u.left {
		start, _, isPart := parsePart(suffix)
		if isCopy := strings.Contains(suffix[len(start.file):], "."); isCopy || !isPart && u.parted[partStart{start.file, 0}] > 0 {
			r.files[start.file] = true
		}
	}
	return r
}

// needsDownload reports whether an object may have been replaced, and is not known to be intact.
func (u *upload) needsDownload(o *file) bool {
	r := &u.replaced
	_, intact := u.w.intact.Load(o.name())
	return !intact && o.Epoch <= r.epoch && r.files[withoutSum(o.suffix())] && !r.named[o.name()]
}

// noteIntact spares the next attempt the download of an object.
func (u *upload) noteIntact(o *file) {
	if u.needsDownload(o) {
		u.w.intact.Store(o.name(), true)
	}
}

// checkExisting checks an object before it is reused.
func (u *upload) checkExisting(ctx context.Context, o *file) error {
	if !u.needsDownload(o) {
		return u.w.auditor.Probe(ctx, o.object())
	}
	err := u.w.auditor.Download(ctx, o.object())
	if err == nil {
		u.noteIntact(o)
	}
	return err
}
