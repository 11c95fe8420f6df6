package mirror

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/inprocess"
	"github.com/leatlog/leat/internal/base"
)

const (
	// silenceTimeout is how long a broker may take to accept a connection, or to continue an overdue response.
	silenceTimeout = 8 * time.Second
	// requestTimeout bounds a request that carries no records. With its connections, authentication and lookups, it
	// can take twenty round trips. silenceTimeout detects an outage much sooner.
	requestTimeout = time.Minute
	// transientTimeout is how long a request is repeated after errors that usually pass.
	transientTimeout = 7 * time.Second
	// transactionTimeout bounds how long a mirror that is cut off blocks the consumers of the target.
	transactionTimeout = 10 * time.Second
	// batchBytesMax bounds a batch, after decompression.
	batchBytesMax = 64 << 20
)

// Endpoint is the source or the target of a [Mirror]. It holds no connection, and can be shared.
type Endpoint struct {
	log     *leat.Log
	options []kgo.Opt
}

// Local returns the endpoint of a Log in this process. The mirror needs no Kafka listener there, and is not subject to
// access control. On a cluster node, it reaches the other nodes at their ClientAddr.
func Local(log *leat.Log) Endpoint { return Endpoint{log: log} }

// Remote returns the endpoint of leat or Kafka brokers. The options must include kgo.SeedBrokers, and may set TLS, SASL,
// a dialer, compression and timeouts. [New] rejects options that would break the mirror's guarantees or have no effect,
// such as kgo.RecordDeliveryTimeout and kgo.ConsumeTopics.
func Remote(options ...kgo.Opt) Endpoint { return Endpoint{options: slices.Clone(options)} }

func (e Endpoint) validate() error {
	if e.log != nil {
		return nil
	}
	if len(e.options) == 0 || slices.Contains(e.options, nil) {
		return errors.New("use Local with a Log, or Remote with kgo.SeedBrokers and no nil option")
	}
	if slices.ContainsFunc(e.options, func(o kgo.Opt) bool {
		_, consumer := o.(kgo.ConsumerOpt)
		_, group := o.(kgo.GroupOpt)
		return consumer || group
	}) {
		return errors.New("consumer and group options are not supported")
	}
	const unset = "unset.invalid:1"
	plain, err := kgo.NewClient(kgo.SeedBrokers(unset))
	if err != nil {
		return err
	}
	defer plain.Close()
	given, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(unset)}, e.options...)...)
	if err != nil {
		return err
	}
	defer given.Close()
	same := func(option string) bool { return reflect.DeepEqual(plain.OptValues(option), given.OptValues(option)) }
	if same("SeedBrokers") {
		return errors.New("kgo.SeedBrokers is required")
	}
	for _, option := range []string{
		"AllowAutoTopicCreation", "AllowIdempotentProduceCancellation", "DefaultProduceTopicAlways", "DisableIdempotentWrite", "MaxBufferedBytes",
		"MaxBufferedRecords", "ProducerBatchMaxBytes", "RecordDeliveryTimeout", "RequiredAcks", "TransactionalID",
	} {
		if !same(option) {
			return fmt.Errorf("kgo.%s is not supported", option)
		}
	}
	if reflect.TypeOf(plain.OptValue(kgo.RecordPartitioner)) != reflect.TypeOf(given.OptValue(kgo.RecordPartitioner)) {
		return errors.New("kgo.RecordPartitioner is not supported")
	}
	return nil
}

// cluster is an open Endpoint.
type cluster struct {
	side    string // "source" or "target"
	isLocal bool
	pace    pace
	link    *link // has no connections if the Log is local
	options []kgo.Opt
	dial    func(ctx context.Context, network, addr string) (net.Conn, error)
	admin   *client // for requests that neither wait for records nor produce
	stop    func()  // stops the listener of a local Log
}

// client is a Kafka client that counts its connections. A restored broker can respond only on a new one.
type client struct {
	*kgo.Client
	link  *link
	dials atomic.Int64

	lookupBytes  atomic.Int64 // of the batches that probe.recordAt has fetched
	coordinators sync.Map     // the broker ids of groups, for offsetFetch
}

// open prepares clients for e; it does not wait for the brokers. closed is called if a local Log stops serving.
// The caller must close the result.
func (e Endpoint) open(side string, cfg *Config, closed func(error)) (*cluster, error) {
	c := &cluster{side: side, isLocal: e.log != nil, link: new(link), stop: func() {}}
	if !c.isLocal {
		c.pace = pace{isRemote: true, least: cfg.PollInterval}
	}
	c.options = append(defaultOptions(cfg.Name, c.pace), e.options...)
	if e.log != nil {
		listener, served := inprocess.NewListener(e.log), make(chan struct{})
		ctx, cancel := context.WithCancel(context.Background())
		go func() { // stop waits for it
			defer close(served)
			if err := listener.Serve(ctx); err != nil {
				closed(fmt.Errorf("%s: %w", side, err))
			}
		}()
		c.options, c.dial = append(c.options, kgo.SeedBrokers(inprocess.Addr)), listener.Dial
		c.stop = func() { cancel(); <-served }
	} else {
		plain, err := kgo.NewClient(c.options...) // only a client reveals the dialer that the options result in
		if err != nil {
			return nil, err
		}
		defer plain.Close()
		dial, ok := plain.OptValue(kgo.Dialer).(func(context.Context, string, string) (net.Conn, error))
		if !ok {
			return nil, fmt.Errorf("%s: the client has no dialer", side)
		}
		c.link = newLink(dial)
		c.dial = c.link.dial
	}
	var err error
	c.admin, err = c.newClient()
	if err != nil {
		c.stop()
		return nil, err
	}
	return c, nil
}

// defaultOptions returns the client options that those of Remote override.
func defaultOptions(name string, pace pace) []kgo.Opt {
	versions := kversion.Stable()
	// Later versions name topics by id, for which kgo would use its cached metadata.
	versions.SetMaxKeyVersion(int16(kmsg.OffsetCommit), 9)
	versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), 9)
	versions.SetMaxKeyVersion(int16(kmsg.TxnOffsetCommit), 5)
	return []kgo.Opt{
		kgo.MaxVersions(versions),
		kgo.ClientID("leat-mirror." + name),
		kgo.DisableClientMetrics(),
		kgo.RequestTimeoutOverhead(silenceTimeout),
		kgo.RetryTimeout(transientTimeout),
		kgo.RetryBackoffFn(func(failures int) time.Duration { return min(retryMin<<min(failures, 10), 2*time.Second) }),
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.ConnIdleTimeout(pace.connIdle()),
		kgo.ProduceRequestTimeout(5 * time.Second),
		kgo.RecordRetries(5), // kgo applies it only to records that are certainly not stored
		kgo.UnknownTopicRetries(5),
		kgo.TransactionTimeout(transactionTimeout),
	}
}

// newClient returns another client, which the caller must close.
func (c *cluster) newClient(options ...kgo.Opt) (*client, error) {
	cl := &client{link: c.link}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := c.dial(ctx, network, addr)
		if err == nil {
			cl.dials.Add(1)
		}
		return conn, err
	}
	var err error
	cl.Client, err = kgo.NewClient(slices.Concat(c.options, options, []kgo.Opt{kgo.DialTLSConfig(nil), kgo.Dialer(dial)})...)
	return cl, err
}

// through returns c with another client for its requests.
func (c cluster) through(admin *client) *cluster {
	c.admin = admin
	return &c
}

func (c *cluster) close() {
	c.admin.Close()
	c.stop()
}

var errNoResponse = fmt.Errorf("no response within %v", requestTimeout)

// request sends a request that carries no records. R must be its response type.
func request[R kmsg.Response](ctx context.Context, to *client, req kmsg.Request) (resp R, err error) {
	err = to.bounded(ctx, func(ctx context.Context) error {
		result, err := to.Request(ctx, req)
		if err == nil {
			resp = result.(R)
		}
		return err
	})
	if err != nil {
		err = fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), err)
	}
	return resp, err
}

// bounded calls f, which must return within the link's requestTimeout.
func (c *client) bounded(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, c.link.requestTimeout(), errNoResponse)
	defer cancel()
	err := f(ctx)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// Bounds of the pause between attempts. With the timeouts, retryMax decides how soon a mirror notices a link's return.
const (
	retryMin = 100 * time.Millisecond
	retryMax = 10 * time.Second
)

// retryWhile repeats f for up to transientTimeout while it returns one of the transient errors.
func retryWhile(ctx context.Context, f func() error, transient ...error) error {
	pause, began := base.NewBackoff(base.SystemClock{}, base.LeaderBackoffMin, base.LeaderBackoffMax), time.Now()
	for {
		if err := f(); !isAny(err, transient...) || time.Since(began) > transientTimeout || pause.Wait(ctx, nil) != nil {
			return err
		}
	}
}
