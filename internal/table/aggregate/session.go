package aggregate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

const (
	// sessionTimeout is how long a writer that has died keeps its role.
	sessionTimeout = 10 * time.Second
	// clientID is that of the group's members. Those of release 0.7.0 have another.
	clientID = "leat-aggregate"
)

// session is a process's membership of the group, with the tables that it has checked. It ends with the first error.
type session struct {
	*Aggregate
	rows, positions *table.Table
	member          *member.Member
	elected         chan bool   // has the latest change of the role; never closed
	failedAt        base.Offset // the offset of the position at which the writer has failed
	// checkedSample is the offset of a sample that agrees with this process's functions, or base.NoOffset.
	checkedSample base.Offset
}

// openSession creates what is missing, checks the position, and joins the group. The caller must call serve.
func (a *Aggregate) openSession(ctx context.Context) (s *session, err error) {
	s = &session{Aggregate: a, elected: make(chan bool, 1), checkedSample: base.NoOffset}
	if err := a.checkSource(); err != nil {
		return nil, err
	}
	s.positions, err = a.openTable(ctx, a.opts.Name+aggregatestate.PositionsSuffix, "", "")
	if err != nil {
		return nil, err
	}
	if _, err := readPositions(ctx, s.positions, everyVersion); err != nil { // the table may be the program's own
		return nil, err
	}
	s.rows, err = a.openTable(ctx, a.name, a.opts.KeyShape, a.opts.ValueShape)
	if err != nil {
		return nil, err
	}
	if err := s.bind(ctx); err != nil {
		return nil, err
	}
	if err := cmp.Or(a.claim(ctx, s.positions), a.claim(ctx, s.rows)); err != nil {
		return nil, err
	}
	v, err := s.loadVerified(ctx)
	if err != nil {
		return nil, err
	}
	if err := a.pinSourcePolicy(ctx); err != nil {
		return nil, err
	}
	if err := s.touch(ctx, &v); err != nil {
		return nil, err
	}
	if err := s.join(ctx); err != nil {
		return nil, err
	}
	a.change(func(st *state) { st.rows, st.positions, st.failure = s.rows, s.positions, nil })
	return s, nil
}

func (a *Aggregate) checkSource() error {
	source, rule := a.opts.Source, ""
	switch {
	case source.Config().CleanupPolicy.Compacts() && !source.HasStreams():
		rule = "must not be a table or compacted, because compaction removes history"
	case len(source.Partitions()) > aggregatestate.PartitionsMax:
		rule = fmt.Sprintf("must have at most %d partitions", aggregatestate.PartitionsMax)
	default:
		return source.Err()
	}
	return &engine.ConfigError{Property: "source", Value: source.Name, Rule: rule}
}

// pinSourcePolicy makes the source's cleanup policy its own, so that no later default of the Log compacts it. A dialed Log
// needs no ACL for that: without one, the source keeps following the default.
func (a *Aggregate) pinSourcePolicy(ctx context.Context) error {
	if a.opts.Source.Given().CleanupPolicy != 0 {
		return nil
	}
	err := a.env.Topics.Alter(ctx, a.opts.Source, func(cfg *topicconfig.Config) error {
		cfg.CleanupPolicy = cmp.Or(cfg.CleanupPolicy, topicconfig.Delete)
		return nil
	}, false)
	if errors.Is(err, engine.ErrDenied) {
		return nil
	}
	return err
}

// configure gives a table the settings that an aggregate relies on, whatever the Log's defaults are.
func configure(cfg *topicconfig.Config) error {
	cfg.Aggregate, cfg.Table, cfg.CleanupPolicy, cfg.RowTTL = true, true, topicconfig.Compact, topicconfig.Forever
	cfg.MaxMessageBytes, cfg.TimestampType, cfg.MessageTimestampBeforeMax = txbuf.BytesMax+64<<10, topicconfig.CreateTime, topicconfig.Forever
	return nil
}

func (a *Aggregate) openTable(ctx context.Context, name, keyShape, valueShape string) (*table.Table, error) {
	t, err := a.env.Topics.Lookup(ctx, name)
	if errors.Is(err, engine.ErrUnknownTopic) {
		t, err = a.createTable(ctx, name, keyShape, valueShape)
	}
	if errors.Is(err, engine.ErrInvalidConfig) { // a server of 0.7.0 rejects a value shape; any other error recurs
		t, err = a.createTable(ctx, name, keyShape, "")
	}
	if errors.Is(err, engine.ErrTopicExists) { // created concurrently
		t, err = a.env.Topics.Lookup(ctx, name)
	}
	if err != nil {
		return nil, err
	}
	if !t.Config().Table || len(t.Partitions()) != 1 {
		return nil, nameInUse(name, "is not a table with one partition")
	}
	return a.env.Tables.Open(ctx, t)
}

func (a *Aggregate) createTable(ctx context.Context, name, keyShape, valueShape string) (*catalog.Topic, error) {
	cfg := topicconfig.Config{Partitions: 1}
	cfg.SetKeyShape(keyShape)
	cfg.SetValueShape(valueShape)
	if err := configure(&cfg); err != nil {
		return nil, err
	}
	return a.env.Topics.Create(ctx, name, cfg, false)
}

func nameInUse(topic, why string) error {
	return &engine.ConfigError{Property: "name", Value: topic, Rule: "is an existing topic that " + why + ": delete it, or choose another name or Version"}
}

// claim makes a table the aggregate's, if a reader has created it, or it was restored from a backup over the Kafka protocol.
func (a *Aggregate) claim(ctx context.Context, t *table.Table) error {
	if t.Topic.Config().Aggregate {
		return nil
	}
	return a.env.Topics.Alter(ctx, t.Topic, configure, false)
}

// bind starts the position from zero if it belongs to a table that has been deleted.
func (s *session) bind(ctx context.Context) error {
	for {
		// Another process may bind and commit rows meanwhile. If the table had rows by now, the position below is at least as new.
		end, err := s.rows.Topic.Partitions()[0].End(ctx, false)
		if err != nil {
			return err
		}
		p, err := s.load(ctx)
		id := aggregatestate.ID(s.rows.Topic.ID)
		if err != nil || p.TableID == id {
			return err
		}
		if end > 0 {
			return nameInUse(s.name, "has rows but no position")
		}
		fresh := aggregatestate.Position{Source: s.opts.Source.Name, SourceID: aggregatestate.ID(s.opts.Source.ID), TableID: id,
			ZeroRow: s.opts.Folder.zeroRow(), RowType: s.opts.Folder.rowType()}
		// The table may itself have been replaced, and the position be that of its successor.
		if _, err := s.env.Topics.Ends(ctx, s.rows.Topic); err != nil {
			return err
		}
		if _, _, err = s.store(ctx, s.opts.Version, p, &fresh, nil, nil); !errors.Is(err, update.ErrConflict) {
			return err
		}
	}
}

// touch rewrites the position if no other process has the version open. That tells removeUnused of a use that is too short to
// be seen in the group, and keeps the checksums that such a use has adopted.
func (s *session) touch(ctx context.Context, v *verified) error {
	n, err := processes(ctx, s.env, s.name)
	if err != nil || n > 0 {
		return err
	}
	var adopted *sample
	if v.adopted {
		adopted = &v.sample
	}
	_, _, err = s.store(ctx, s.opts.Version, v.Stored, &v.Position, adopted, nil)
	if errors.Is(err, update.ErrConflict) { // another process has just opened the version
		return nil
	}
	return err
}

// processes returns the number of members of a version's group, or -1 with an error.
func processes(ctx context.Context, env Env, group string) (int, error) {
	g, err := env.GroupAdmin.Describe(ctx, group)
	if err != nil && !errors.Is(err, coordinator.ErrGroupNotFound) {
		return -1, err
	}
	return len(g.Members), nil
}

func memberOptions() member.Options {
	o := member.DefaultOptions()
	o.AutoCommit, o.SessionTimeout, o.ToleratedTimeouts = 0, sessionTimeout, 5
	o.OnlyElects, o.ClientID = true, clientID
	return o
}

// standBy keeps a process that has failed in the group, so that the version counts as open. It subscribes to the rows instead of
// the positions, and so cannot be elected.
func (a *Aggregate) standBy() (leave func()) {
	ctx, cancel := context.WithTimeout(a.open, time.Second) // Sync reports the failure only afterwards
	defer cancel()
	m, err := member.Join(ctx, a.env.Env, a.name, []string{a.name}, memberOptions())
	if err != nil {
		a.env.Logger.Debug("joining the group after a failure failed", "err", err)
		return func() {}
	}
	return func() { a.leave(m) }
}

func (a *Aggregate) leave(m *member.Member) {
	if err := m.Close(); err != nil {
		a.env.Logger.Debug("leaving the group failed; the member expires", "err", err)
	}
}

// join joins the group. The member that owns the only partition of the positions is the writer, and never reads it.
func (s *session) join(ctx context.Context) (err error) {
	become := func(writer bool) member.Callback {
		return func(_ context.Context, tps []base.TopicPartition) {
			if len(tps) == 0 || s.env.NoElection {
				return
			}
			if writer {
				_ = s.member.Consumer().Pause(tps...) // fails only once they are lost again
			}
			select {
			case <-s.elected:
			default:
			}
			s.elected <- writer
		}
	}
	o := memberOptions()
	o.OnAssigned, o.OnRevoked, o.OnLost = become(true), become(false), become(false)
	s.member, err = member.Join(ctx, s.env.Env, s.name, []string{s.positions.Topic.Name}, o)
	if s.env.NoElection {
		s.elected <- true
	}
	return err
}

// serve writes whenever this process is elected, until an error or the end of ctx. It then leaves the group.
func (s *session) serve(ctx context.Context) error {
	ctx, fail := context.WithCancelCause(ctx)
	var polling, writing sync.WaitGroup
	polling.Go(func() {
		for ctx.Err() == nil {
			if _, err := s.member.Poll(ctx, 1); err != nil && !errors.Is(err, member.ErrLost) {
				fail(err)
			}
		}
	})
	resign := func() {}
	for ctx.Err() == nil {
		rowsChanged, positionsChanged := s.rows.Topic.Changed(), s.positions.Topic.Changed()
		if err := cmp.Or(s.rows.Topic.Err(), s.positions.Topic.Err()); err != nil {
			fail(err)
		}
		select {
		case <-rowsChanged:
		case <-positionsChanged:
		case <-ctx.Done():
		case isWriter := <-s.elected:
			resign()
			writing.Wait()
			if !isWriter {
				continue
			}
			term, end := context.WithCancel(ctx)
			resign = end
			writing.Go(func() { s.removeUnused(term) })
			writing.Go(func() {
				err := errors.New("a function has called runtime.Goexit")
				defer func() {
					if term.Err() == nil {
						fail(err)
					}
				}()
				err = s.write(term)
			})
		}
	}
	resign()
	writing.Wait()
	polling.Wait()
	s.leave(s.member)
	fail(nil)
	return context.Cause(ctx)
}
