package dialed

import (
	"context"
	"errors"
	"net"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// program is one run of a dialing process that uses every feature.
type program struct {
	t       *testing.T
	log     *leat.Log
	rows    *leat.Table
	ctx     context.Context // canceled by SIGTERM
	cancel  context.CancelFunc
	running sync.WaitGroup
	// back is closed when the test has restarted everything, and has written "probe" to the topic "in" and the table.
	back <-chan struct{}

	mu        sync.Mutex
	killed    bool
	conns     []net.Conn
	continued map[string]bool  // by feature
	attempts  map[string]int   // of the last job, by queue
	errs      map[string]error // by feature
}

// features run until the program stops. They call continued when they have done work that followed the restart.
var features = map[string]func(p *program, continued func()) error{
	"Producer": func(p *program, continued func()) error {
		producer, err := p.log.NewProducer()
		if err != nil {
			return err
		}
		for p.pause() {
			back := p.isBack()
			producer.Produce(p.ctx, leat.Record{Topic: "out"}, func(_ leat.RecordMetadata, err error) {
				if err == nil && back {
					continued()
				}
			})
		}
		return producer.Close()
	},
	"Consumer": func(p *program, continued func()) error {
		c, err := p.log.NewConsumer(leat.Assign("in"))
		if err != nil {
			return err
		}
		for r, err := range c.Records(p.ctx) {
			if err != nil {
				return errors.Join(err, c.Close())
			} else if string(r.Value) == "probe" {
				continued()
			}
		}
		return nil
	},
	"ConsumerGroup": func(p *program, continued func()) error { return p.consume(continued, "group") },
	"static member": func(p *program, continued func()) error {
		return p.consume(continued, "static", leat.WithInstanceID("instance"))
	},
	"Process": func(p *program, continued func()) error {
		return p.log.Process(p.ctx, "process", list("in"), func(tx *leat.Tx, r leat.Record) error {
			if string(r.Value) == "probe" {
				continued()
			}
			return increment(tx, p.rows, "processed")
		})
	},
	"busy Process": func(p *program, continued func()) error {
		return p.log.Process(p.ctx, "busy", list("out"), func(tx *leat.Tx, _ leat.Record) error {
			if p.isBack() {
				continued()
			}
			time.Sleep(step) // so it always has something to commit
			return tx.Put(p.rows, []byte("busy"), []byte("x"))
		})
	},
	"Work": func(p *program, continued func()) error {
		return p.log.Work(p.ctx, "work", list("jobs"), func(ctx context.Context, j *leat.Job) error {
			p.noteAttempt("work", j)
			for !p.isBack() {
				if _, _, err := p.rows.Get(ctx, []byte("setting")); err != nil {
					return err
				} else if !p.pause() {
					return p.ctx.Err()
				}
			}
			err := p.log.Update(ctx, func(tx *leat.Tx) error { return errors.Join(increment(tx, p.rows, "worked"), tx.Ack(j)) })
			if err == nil {
				continued()
			}
			return err
		})
	},
	"Worker": func(p *program, continued func()) (err error) {
		w, err := p.log.NewWorker(p.ctx, "worker", list("jobs"))
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, w.Close()) }()
		jobs, err := w.Take(p.ctx, 1)
		if err != nil {
			return err
		}
		p.noteAttempt("worker", jobs[0])
		select {
		case <-p.back:
		case <-p.ctx.Done():
			return nil
		}
		if err = w.Finish(p.ctx, nil, jobs...); err == nil {
			continued()
		}
		return err
	},
	"Update": func(p *program, continued func()) error {
		errs := make([]error, 4) // they take turns
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() {
				errs[i] = p.repeat(continued, func() error {
					return p.log.Update(p.ctx, func(tx *leat.Tx) error {
						defer time.Sleep(step)
						return increment(tx, p.rows, "hot")
					})
				})
			})
		}
		all.Wait()
		return errors.Join(errs...)
	},
	"View": func(p *program, continued func()) error {
		return p.repeat(continued, func() error {
			return p.log.View(p.ctx, func(tx *leat.Tx) error {
				_, _, err := tx.Get(p.rows, []byte("hot"))
				return err
			})
		})
	},
	"Changes": func(p *program, continued func()) error {
		for change, err := range p.rows.Changes(p.ctx, leat.Prefix([]byte("probe")), leat.TablePosition{}) {
			if err != nil {
				return err
			} else if len(change.Record.Value) > 0 {
				continued()
			}
		}
		return nil
	},
	"schedule": func(p *program, continued func()) error {
		if err := p.log.SetSchedule(p.ctx, leat.Schedule{Name: "tick", Every: time.Second, Topic: "ticks"}); err != nil {
			return err
		}
		return p.log.Work(p.ctx, "ticks", list("ticks"), func(context.Context, *leat.Job) error {
			if p.isBack() {
				continued()
			}
			return nil
		})
	},
}

// step is the pace of the features.
const step = 250 * time.Millisecond

// startProgram dials, and starts all features.
func startProgram(t *testing.T, cfg leat.DialConfig, back <-chan struct{}) *program {
	p := &program{t: t, back: back, continued: make(map[string]bool), attempts: make(map[string]int), errs: make(map[string]error)}
	p.ctx, p.cancel = context.WithCancel(t.Context())
	connect := cfg.Dialer
	cfg.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := connect(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.killed {
			return nil, errors.Join(syscall.ESRCH, c.Close())
		}
		p.conns = append(p.conns, c)
		return c, nil
	}
	var err error
	p.log, err = leat.Dial(p.ctx, cfg)
	require.NoError(t, err)
	t.Cleanup(func() {
		p.running.Wait()
		_ = p.log.Close() // stop checks the result
	})
	p.rows, err = p.log.Table(p.ctx, "rows")
	require.NoError(t, err)
	for name, feature := range features {
		p.running.Go(func() {
			err := feature(p, func() {
				p.mu.Lock()
				defer p.mu.Unlock()
				p.continued[name] = true
			})
			if p.ctx.Err() == nil {
				assert.NoError(t, err, "%s has ended", name)
			}
			p.mu.Lock()
			defer p.mu.Unlock()
			p.errs[name] = err
		})
	}
	return p
}

// stop is SIGTERM. Only a missing server may cause errors.
func (p *program) stop(serverGone bool) {
	began := time.Now()
	p.cancel()
	p.running.Wait()
	p.errs["Close"] = p.log.Close()
	assert.Less(p.t, time.Since(began), restartMax, "stopping the worker")
	for name, err := range p.errs {
		if expected := err == nil || errors.Is(err, context.Canceled) || serverGone && errors.Is(err, leat.ErrUnavailable); !expected {
			p.t.Errorf("stopping %s: %v", name, err)
		}
	}
}

// kill is SIGKILL, as the server sees it.
func (p *program) kill() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.killed = true
	for _, c := range p.conns {
		_ = c.Close() // most are closed already
	}
	p.cancel()
}

func (p *program) hasContinued(feature string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.continued[feature]
}

func (p *program) isBack() bool {
	select {
	case <-p.back:
		return true
	default:
		return false
	}
}

// pause waits for a step, and reports whether the program is still running.
func (p *program) pause() bool {
	time.Sleep(step)
	return p.ctx.Err() == nil
}

func (p *program) noteAttempt(queue string, j *leat.Job) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.attempts[queue] = j.Attempt
}

func (p *program) repeat(continued func(), call func() error) error {
	for p.pause() {
		switch err := call(); {
		case errors.Is(err, leat.ErrOutcomeUnknown), errors.Is(err, leat.ErrUnavailable): // after a crash, or a long outage
		case err != nil:
			return err
		case p.isBack():
			continued()
		}
	}
	return nil
}

func (p *program) consume(continued func(), group string, opts ...leat.GroupOption) error {
	g, err := p.log.JoinGroup(p.ctx, group, list("in"), opts...)
	if err != nil {
		return err
	}
	for {
		records, err := g.Poll(p.ctx, 1)
		if err != nil {
			return errors.Join(err, g.Close())
		}
		if g.Mark(records...); string(records[0].Value) == "probe" {
			continued()
		}
	}
}
