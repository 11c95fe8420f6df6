package console

import (
	"context"
	"crypto/sha256"
	"net/http"
	"strings"
	"sync"
)

const (
	// onceField has a random value for each rendered page, so only a repeated submission equals an earlier one.
	onceField = "once"
	// submissionsBytesMax bounds the remembered submissions, of which the oldest are forgotten. Each counts as
	// submissionBytes and its texts.
	submissionsBytesMax = 1 << 20
	submissionBytes     = 256
)

// submissions remembers the outcomes of recent forms. The zero value is ready to use.
type submissions struct {
	mu    sync.Mutex
	byKey map[string]*submission
	order []*submission // the finished ones, oldest first
	bytes int
}

// submission is a posted form. location and failure are constant once done is closed.
type submission struct {
	key       string
	done      chan struct{}    // closed by finish
	location  string           // where its success redirected to
	failure   string           // an error after which it may have taken effect
	selection *selectionResult // guarded by submissions.mu; see keepSelection
	bytes     int
}

// runOnce calls serve, unless the same form has been submitted before: by a double click, a reload or the
// back button. A repetition waits for the first submission, and reports its outcome.
//
// A handler that makes a change must redirect. A form that was rejected, or only showed a page, may run again.
func (s *submissions) runOnce(w http.ResponseWriter, r *http.Request, page string, serve handler) error {
	key := sha256.Sum256([]byte(page + "?" + r.PostForm.Encode()))
	first, isNew := s.begin(string(key[:]))
	for ; !isNew; first, isNew = s.begin(first.key) {
		select {
		case <-first.done:
		case <-r.Context().Done():
			return context.Cause(r.Context())
		}
		if first.failure != "" {
			return &pageError{status: http.StatusConflict, text: "This form was already submitted, and did not run again.", todo: "Its result was: " + first.failure}
		}
		if first.location != "" {
			target, query, _ := strings.Cut(first.location, "?")
			w.Header().Set("Location", target+"?repeated=1&"+query)
			w.WriteHeader(http.StatusSeeOther)
			return nil
		}
	}
	defer s.finish(first)
	err := serve(w, r)
	if err == nil {
		first.location = w.Header().Get("Location")
	} else if p := asPageError(err); p.status >= http.StatusInternalServerError {
		first.failure = p.text + " " + p.todo
	}
	first.bytes = len(first.location) + len(first.failure)
	return err
}

// begin returns the submission with a key. If that is new, the caller must finish it.
func (s *submissions) begin(key string) (one *submission, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.byKey[key]; known != nil {
		return known, false
	}
	if s.byKey == nil {
		s.byKey = make(map[string]*submission)
	}
	s.byKey[key] = &submission{key: key, done: make(chan struct{})}
	return s.byKey[key], true
}

// finish remembers a submission, unless it has no outcome.
func (s *submissions) finish(one *submission) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer close(one.done)
	if one.bytes == 0 {
		delete(s.byKey, one.key)
		return
	}
	s.order, s.bytes = append(s.order, one), s.bytes+submissionBytes+one.bytes
	for s.bytes > submissionsBytesMax && len(s.order) > 1 {
		s.bytes -= submissionBytes + s.order[0].bytes
		delete(s.byKey, s.order[0].key)
		s.order[0], s.order = nil, s.order[1:]
	}
}

// keepSelection stores a result under a new id, for the page that a selection redirects to. It forgets the
// result that the selection continued, whose page must not offer to continue again.
func (s *submissions) keepSelection(id string, result *selectionResult, continued string) {
	one, _ := s.begin(id)
	s.mu.Lock()
	one.selection, one.bytes = result, len(result.Done)+len(result.Failed)
	for _, value := range result.Resume {
		one.bytes += len(value)
	}
	if old := s.byKey[continued]; old != nil {
		old.selection = nil
	}
	s.mu.Unlock()
	s.finish(one)
}

// selection returns a result of keepSelection, or nil.
func (s *submissions) selection(id string) *selectionResult {
	s.mu.Lock()
	defer s.mu.Unlock()
	if one := s.byKey[id]; one != nil {
		return one.selection
	}
	return nil
}
