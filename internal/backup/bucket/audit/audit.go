// Package audit checks that a set of objects in a bucket can be read, at a bounded cost.
//
// Each pass looks for the objects in a listing, which finds deleted ones. It probes a sample, which finds archived objects
// and retired keys, and downloads a smaller sample, which finds corruption. Both samples rotate in the order of a hash of
// the names, so every object is checked eventually, and a fault of many objects is found in the first pass.
package audit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
)

const (
	// ProbesMax and DownloadsMax bound the samples of a pass.
	ProbesMax, DownloadsMax = 128, 16
	// DownloadBytesMax is the highest Auditor.Allowance.
	DownloadBytesMax = 4 << 20
	// A small set is downloaded once in cyclePasses, or at downloadBytesMin.
	cyclePasses, downloadBytesMin = 24, 64 << 10
	// ListedMax bounds the names that a pass without downloads lists, because a caller may be waiting for it.
	ListedMax = 10_000
	// requestsAtOnce is the number of concurrent requests.
	requestsAtOnce = 16
)

// Object describes an object that is not empty.
type Object struct {
	Name string
	Size int64
	// Sum is the checksum of the contents by Hash, as a big-endian number.
	Sum  uint64
	Hash func() hash.Hash
}

// Auditor remembers where its samples continue, and which objects were unreadable. Its methods may be called
// concurrently.
type Auditor struct {
	// Listed is the name after which a pass without downloads continues to list its last prefix. Short-lived programs must
	// hand it on, because they make no other passes. Only such a pass uses it.
	Listed string
	// Allowance bounds the average of the bytes that a pass downloads. It starts at DownloadBytesMax, and may change between passes.
	Allowance int64

	b       bucket.Bucket
	control string

	passing            base.WaitMutex // held throughout Pass
	probed, downloaded uint64         // the hashes at which the samples continue
	credit             int64          // the bytes that may be downloaded

	mu    sync.Mutex
	bad   map[string]finding
	fresh map[string]bool // the results of Probe since the last pass
}

// finding is the last failure of an object.
type finding struct {
	err *Unreadable
	// corrupt stays set if a later check fails in another way, because only a download shows that the object is intact.
	corrupt bool
}

// New returns an Auditor. control names an object whose readability shows that the bucket is available. seed chooses the
// first samples, and should differ between processes.
func New(b bucket.Bucket, control, seed string) *Auditor {
	start := xxhash.Sum64String(seed)
	return &Auditor{Allowance: DownloadBytesMax, b: b, control: control, probed: start, downloaded: start,
		bad: make(map[string]finding), fresh: make(map[string]bool)}
}

// Suspect makes the next check of an object download it.
func (a *Auditor) Suspect(name string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bad[name] = finding{&Unreadable{name, bucket.ErrCorrupt}, true}
}

// Found returns the objects that were unreadable at their last check, by name.
func (a *Auditor) Found() []*Unreadable {
	a.mu.Lock()
	defer a.mu.Unlock()
	var found []*Unreadable
	for _, name := range slices.Sorted(maps.Keys(a.bad)) {
		found = append(found, a.bad[name].err)
	}
	return found
}

// Unreadable is the error for an object that an available bucket does not return intact.
type Unreadable struct {
	Name string
	Err  error
}

func (e *Unreadable) Error() string { return fmt.Sprintf("%s: %v", e.Name, e.Err) }
func (e *Unreadable) Unwrap() error { return e.Err }

// IsUnreadable reports whether err has an *Unreadable.
func IsUnreadable(err error) bool { return errors.As(err, new(*Unreadable)) }

// Read calls read with retries, and returns an *Unreadable if its failure concerns only the object. Stores report an
// archived object in many ways, so any error counts that repeats between two reads of the control object.
func (a *Auditor) Read(ctx context.Context, name string, read func() error) (err error) {
	for range 2 {
		if err = bucket.Retry(ctx, read); err == nil {
			return nil
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, bucket.ErrCorrupt) || errors.Is(err, bucket.ErrKey) {
			break
		}
		if bucket.Probe(ctx, a.b, a.control, 1) != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	return &Unreadable{name, err}
}

// Probe checks one object as for Read. It downloads only an object that was corrupt before. The next pass does not
// repeat a successful probe.
func (a *Auditor) Probe(ctx context.Context, o Object) error {
	err := a.check(ctx, o, false)
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.fresh) < ProbesMax { // a pass cannot save more
		a.fresh[o.Name] = err == nil
	}
	return err
}

// Download checks the contents of one object as for Read.
func (a *Auditor) Download(ctx context.Context, o Object) error { return a.check(ctx, o, true) }

func (a *Auditor) check(ctx context.Context, o Object, whole bool) error {
	a.mu.Lock()
	whole = whole || a.bad[o.Name].corrupt
	a.mu.Unlock()
	mismatch := false
	err := a.Read(ctx, o.Name, func() error {
		if whole {
			err := a.download(ctx, o)
			mismatch = mismatch || errors.Is(err, bucket.ErrCorrupt)
			return err
		}
		return bucket.Probe(ctx, a.b, o.Name, o.Size)
	})
	a.mu.Lock()
	defer a.mu.Unlock()
	switch last, u := a.bad[o.Name], new(Unreadable); {
	case err == nil && last.corrupt && !whole: // found during the probe
		return last.err
	case err == nil:
		delete(a.bad, o.Name)
	case errors.As(err, &u):
		a.bad[o.Name] = finding{u, last.corrupt || mismatch || errors.Is(u, bucket.ErrCorrupt)}
	case mismatch: // an outage has ended the retries, so the next pass decides
		a.bad[o.Name] = finding{&Unreadable{o.Name, bucket.ErrCorrupt}, true}
	}
	return err
}

// download continues after outages, or it would never verify an object that takes longer than the link lasts.
func (a *Auditor) download(ctx context.Context, o Object) error {
	body, err := bucket.ReadResuming(bucket.AwaitOutages(ctx, a.b, a.control), a.b, o.Name, 0, o.Size)
	if err != nil {
		return err
	}
	h, sum := o.Hash(), uint64(0)
	n, err := io.Copy(h, body)
	for _, b := range h.Sum(nil) {
		sum = sum<<8 | uint64(b)
	}
	if err == nil && (n != o.Size || sum != o.Sum) {
		err = bucket.ErrCorrupt
	}
	return errors.Join(err, body.Close())
}

// Pass checks the objects that each yields, whose names have one of the sorted prefixes. It returns those that it finds
// unreadable, by name, or an error if it cannot tell. Without download, it only lists the next ListedMax names, and probes.
func (a *Auditor) Pass(ctx context.Context, prefixes []string, each func(yield func(Object)) error, download bool) ([]*Unreadable, error) {
	a.passing.Lock()
	defer a.passing.Unlock()
	a.mu.Lock()
	known, fresh := maps.Clone(a.bad), a.fresh
	a.fresh = make(map[string]bool)
	a.mu.Unlock()
	listed, covers, err := a.list(ctx, prefixes, download)
	if err != nil {
		return nil, err
	}
	suspects, probes, downloads := sample{size: ProbesMax}, sample{size: ProbesMax, from: a.probed}, sample{size: DownloadsMax, from: a.downloaded}
	bad, total := make(map[string]finding), int64(0)
	err = each(func(o Object) {
		h := xxhash.Sum64String(o.Name)
		total += o.Size
		if known[o.Name].err != nil {
			bad[o.Name] = known[o.Name]
		}
		if _, ok := slices.BinarySearch(listed, h); !ok && covers(o.Name) || bad[o.Name].err != nil { // it may be newer than the listing
			suspects.add(h, o)
			return
		}
		if !fresh[o.Name] {
			probes.add(h, o)
		}
		downloads.add(h, o)
	})
	if err != nil {
		return nil, err
	}
	a.mu.Lock()
	a.bad = bad
	a.mu.Unlock()
	chosen := make(map[string]sampled)
	for _, s := range append(suspects.take(), probes.take()...) {
		chosen[s.Name], a.probed = s, s.hash+1
	}
	if download {
		for _, s := range a.afford(downloads.take(), total) {
			s.whole = true
			chosen[s.Name] = s
		}
	}
	// The next pass has other downloads. So they begin first, and a probe that meets an outage does not end them.
	all, probing := errgroup.WithContext(ctx)
	all.SetLimit(requestsAtOnce)
	start := func(ctx context.Context, whole bool) {
		for _, s := range chosen {
			if s.whole != whole {
				continue
			}
			all.Go(func() error {
				if err := a.check(ctx, s.Object, whole); !IsUnreadable(err) {
					return err
				}
				return nil
			})
		}
	}
	start(ctx, true)
	start(probing, false)
	if err := all.Wait(); err != nil {
		return nil, err
	}
	return a.Found(), nil
}

// afford returns the first objects that the credit covers. The credit accumulates only for an object that exceeds it.
func (a *Auditor) afford(next []sampled, totalBytes int64) []sampled {
	a.credit += min(max(totalBytes/cyclePasses, downloadBytesMin), a.Allowance)
	for i, s := range next {
		if s.Size > a.credit {
			a.downloaded = s.hash
			return next[:i]
		}
		a.credit, a.downloaded = a.credit-s.Size, s.hash+1
	}
	a.credit = 0
	return next
}

// list returns the sorted hashes of names with the prefixes. covers reports whether a name is in the ranges that it has listed.
func (a *Auditor) list(ctx context.Context, prefixes []string, all bool) (hashes []uint64, covers func(string) bool, err error) {
	defer func() { slices.Sort(hashes) }()
	var after, end string // of the last prefix; the first name that is omitted
	covers = func(name string) bool {
		return (end == "" || name < end) && (name < prefixes[len(prefixes)-1] || name > after)
	}
	for i, prefix := range prefixes {
		rotates := !all && i == len(prefixes)-1
		if rotates {
			after = a.Listed
		}
		for name, err := range bucket.Names(bucket.AwaitOutages(ctx, a.b, a.control), a.b, prefix, after) {
			if err != nil || !all && len(hashes) == ListedMax {
				end = name
				return hashes, covers, err
			}
			hashes = append(hashes, xxhash.Sum64String(name))
			if rotates && len(hashes) == ListedMax {
				a.Listed = name
			}
		}
		if rotates {
			a.Listed = ""
		}
	}
	return hashes, covers, nil
}

// sample selects the size objects whose hashes follow from, wrapping around.
type sample struct {
	size    int
	from    uint64
	objects []sampled
}

type sampled struct {
	Object
	hash  uint64
	whole bool
}

func (s *sample) add(hash uint64, o Object) {
	s.objects = append(s.objects, sampled{Object: o, hash: hash})
	if len(s.objects) >= 2*s.size {
		s.objects = s.take()
	}
}

func (s *sample) take() []sampled {
	slices.SortFunc(s.objects, func(a, b sampled) int { return cmp.Compare(a.hash-s.from, b.hash-s.from) })
	return s.objects[:min(len(s.objects), s.size)]
}
