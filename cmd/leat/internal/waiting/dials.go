package waiting

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
)

// DialTracker is a client hook that records the brokers whose advertised addresses cannot be reached. kgo retries them
// without a word: a command would report only its timeout, and one without a timeout would wait in silence.
type DialTracker struct {
	Reporter *Reporter // gets a warning for each outage; nil for none

	mu      sync.Mutex
	outages map[int32]*outage // of the brokers whose last dial has failed
}

type outage struct {
	broker string // the id and the address
	since  time.Time
	err    error // the warning
}

const outageAdvice = "this machine cannot connect to %s: start the broker or wait until it has started, or else correct the address " +
	"that it advertises (--advertise)"

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (d *DialTracker) OnBrokerConnect(broker kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	isSeed := broker.NodeID < 0
	if isSeed || errors.Is(err, context.Canceled) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	o := d.outages[broker.NodeID]
	switch {
	case conn != nil, IsClosedByPeer(err):
		delete(d.outages, broker.NodeID)
	case o == nil:
		if d.outages == nil {
			d.outages = make(map[int32]*outage)
		}
		addr := net.JoinHostPort(broker.Host, strconv.Itoa(int(broker.Port)))
		name := fmt.Sprintf("broker %d at %s", broker.NodeID, cli.Printable(addr))
		d.outages[broker.NodeID] = &outage{broker: name, since: time.Now(), err: fmt.Errorf(outageAdvice, name)}
	case d.Reporter != nil && time.Since(o.since) >= FaultMax:
		d.Reporter.WarnOf(o.err, o.err)
	}
}

// Explain names the unreachable brokers in the hint of an error that they may have caused.
func (d *DialTracker) Explain(err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	mayBeCause := IsTimeout(err) || errors.Is(err, kgo.ErrRecordTimeout) || errors.As(err, new(*net.OpError))
	if !mayBeCause || len(d.outages) == 0 {
		return err
	}
	var brokers []string
	for _, id := range slices.Sorted(maps.Keys(d.outages)) {
		brokers = append(brokers, d.outages[id].broker)
	}
	advice := fmt.Sprintf(outageAdvice, strings.Join(brokers, ", "))
	if own, ok := errors.AsType[*cli.HintError](err); ok && own.Hint != TimeoutHint {
		advice = own.Hint + "; " + advice
	}
	return cli.Hintf(err, "%s", advice)
}
