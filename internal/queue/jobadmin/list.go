package jobadmin

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/deadletter"
	"github.com/leatlog/leat/internal/queue/queueadmin"
	"github.com/leatlog/leat/internal/queue/worker"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

const (
	limitDefault = 100
	// continuationsMax limits how often one page continues in a partition that has examined its share of records.
	continuationsMax = 16
	// leaderTimeout limits the wait for one partition. It covers an election.
	leaderTimeout = 10 * time.Second
	// pollInterval is the real time between attempts, while a download or a transaction is in the way.
	pollInterval = 50 * time.Millisecond
)

// Admin lists and changes jobs. It is safe for concurrent use. Its caller registers each call with the Log, and validates
// the group's name.
type Admin struct {
	Queues      *queueadmin.Admin
	DeadLetters *deadletter.Mover
	Logger      *slog.Logger
}

// position is where a listing or a selection continues. Its fields are in the order of the listing.
type position struct {
	State     int    `json:"s,omitempty"` // an index of queueapi.States, or of selection.states
	Letters   bool   `json:"l,omitempty"` // in the dead letter topic
	Topic     string `json:"t,omitempty"`
	Partition int32  `json:"p,omitempty"`
	From      []byte `json:"f,omitempty"`
	// At replaces From in a selection. Waited is how long that has been stalled.
	At     queue.Position `json:"a,omitzero"`
	Waited time.Duration  `json:"w,omitempty"`
}

func (p *position) compare(o *position) int {
	letters := func(p *position) int {
		if p.Letters {
			return 1
		}
		return 0
	}
	return cmp.Or(p.State-o.State, letters(p)-letters(o), cmp.Compare(p.Topic, o.Topic), cmp.Compare(p.Partition, o.Partition))
}

func (p position) String() string {
	b, _ := json.Marshal(p) // this type cannot fail
	return base64.RawURLEncoding.EncodeToString(b)
}

// source is one state in one partition.
type source struct {
	position
	partition *catalog.Partition
}

// List serves queueapi.ListJobs. If a partition fails, it returns the jobs so far, and a Next that skips the partition.
// If the client may not read the dead letters, it returns the other jobs with that error.
func (a *Admin) List(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (resp queueapi.Response, err error) {
	start, err := parse(req)
	if err != nil {
		return resp, err
	}
	sources, denied, err := a.sources(ctx, req, authorize)
	if err != nil {
		return resp, err
	}
	sources = resume(sources, start)
	limit, bytes := cmp.Or(req.Limit, limitDefault), 0
	for continued := 0; len(sources) > 0 && len(resp.Jobs) < limit && bytes < queue.PageBytes && continued < continuationsMax && err == nil; {
		s := &sources[0]
		var page sharetype.Page
		page, err = a.read(ctx, req.Group, s, queue.Listing{State: queueapi.States[s.State], From: s.From, Limit: limit - len(resp.Jobs)})
		for i := range page.Jobs {
			job, malformed := jobOf(s, &page.Jobs[i])
			resp.Jobs, bytes, err = append(resp.Jobs, job), bytes+page.Jobs[i].Size(), cmp.Or(err, malformed)
		}
		s.From = page.Next
		if s.From == nil {
			sources = sources[1:]
		} else {
			continued++
		}
	}
	if len(sources) > 0 {
		resp.Next = sources[0].String()
	}
	return resp, cmp.Or(err, denied)
}

func parse(req *queueapi.Request) (start position, err error) {
	b, err := base64.RawURLEncoding.DecodeString(req.Page)
	switch {
	case req.State != "" && !slices.Contains(queueapi.States, req.State):
		return start, &engine.ConfigError{Property: "State", Value: string(req.State), Rule: fmt.Sprintf("must be empty or one of %v", queueapi.States)}
	case req.Limit < 0 || req.Limit > queueapi.LimitMax:
		return start, &engine.ConfigError{Property: "Limit", Value: strconv.Itoa(req.Limit), Rule: fmt.Sprintf("must be from 0 to %d", queueapi.LimitMax)}
	case err != nil || len(b) > 0 && json.Unmarshal(b, &start) != nil:
		return start, &engine.ConfigError{Property: "Page", Value: base.QuoteShort(req.Page), Rule: "must come from an earlier page"}
	}
	return start, nil
}

// sources returns what a listing reads, in order. denied is why it omits the dead letters.
func (a *Admin) sources(ctx context.Context, req *queueapi.Request, authorize queueapi.Authorize) (all []source, denied, err error) {
	partitions, err := a.Queues.Registered(ctx, req.Group)
	if err != nil {
		return nil, nil, err
	}
	if err := authorize(topicsOf(partitions), nil); err != nil {
		return nil, nil, err
	}
	for i, state := range queueapi.States {
		if req.State != "" && req.State != state {
			continue
		}
		all = appendSources(all, position{State: i}, partitions)
		if letters := a.letterPartitions(req.Group); state == queue.Dead && len(letters) > 0 {
			if err := authorize([]string{letters[0].Topic.Name}, nil); err != nil {
				denied = fmt.Errorf("listing dead letters needs read on their topic: %w", err)
				continue
			}
			all = appendSources(all, position{State: i, Letters: true}, letters)
		}
	}
	return all, denied, nil
}

func topicsOf(partitions []*catalog.Partition) (topics []string) {
	for _, p := range partitions {
		topics = slices.Compact(append(topics, p.Topic.Name))
	}
	return topics
}

func appendSources(all []source, at position, partitions []*catalog.Partition) []source {
	for _, p := range partitions {
		at.Topic, at.Partition = p.Topic.Name, p.Number
		all = append(all, source{at, p})
	}
	return all
}

// resume returns the sources from a position on.
func resume(sources []source, start position) []source {
	sources = slices.DeleteFunc(sources, func(s source) bool { return s.compare(&start) < 0 })
	if len(sources) > 0 && sources[0].compare(&start) == 0 {
		sources[0].position = start
	}
	return sources
}

// letterPartitions returns the partitions of a queue's dead letter topic, if it exists.
func (a *Admin) letterPartitions(group string) []*catalog.Partition {
	if t := a.Queues.Catalog.Topic(queueadmin.ReadConfig(a.Queues.Configs, group).DeadLetterTopic); t != nil {
		return t.Partitions()
	}
	return nil
}

var errStalled = errors.New("the records are still being downloaded or indexed")

// read returns a page of one source. For dead letters, l.Headers may narrow it further.
func (a *Admin) read(ctx context.Context, group string, s *source, l queue.Listing) (page sharetype.Page, err error) {
	if s.Letters {
		headers := map[string]string{deadletter.GroupHeader: group} // queues may share the topic
		maps.Copy(headers, l.Headers)
		group, l.State, l.Headers = queueadmin.RedriveGroup(group), queue.Runnable, headers
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	leader, err := a.Queues.Queues.Share(s.partition.At, group)
	for err == nil {
		page, err = leader.List(ctx, l)
		if err != nil || !page.Stalled || len(page.Jobs) > 0 {
			break
		}
		l.From = page.Next
		if base.Sleep(ctx, base.SystemClock{}, pollInterval) != nil {
			page, err = sharetype.Page{}, fmt.Errorf("%w: %w", errStalled, ctx.Err())
		}
	}
	if err = s.partition.MapError(err); errors.Is(err, engine.ErrTopicDeleted) {
		return sharetype.Page{}, nil
	}
	return page, err
}

func jobOf(s *source, j *queue.Job) (queueapi.Job, error) {
	r, err := worker.RecordOf(s.partition.Name(), &queue.Delivery{Record: j.Record})
	if s.Letters {
		return deadletter.Describe(r), err
	}
	return queueapi.Job{JobID: queueapi.JobID{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Dead: j.State == queue.Dead},
		State: j.State, Timestamp: j.Timestamp, Key: r.Key, Value: r.Value, Headers: r.Headers, Attempts: j.Deliveries, LastError: j.LastError, Since: j.Since, NextRun: j.Due}, err
}
