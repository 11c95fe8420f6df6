package eventloop

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// markersPatience is how long a batch waits for the markers of its producer's last transaction
	// (add.partitions.to.txn.retry.backoff.max.ms), markersPause the time between two looks.
	markersPatience = 100 * time.Millisecond
	markersPause    = 2 * time.Millisecond
)

// AfterLastTransaction calls admit until its error does not say any more that the producer's last
// transaction is still ending, for a moment at most. In the second version of transactions he begins the
// next one as soon as the outcome of the last is decided, and in a cluster the markers follow then: he
// would wait for longer if he was sent back. admit has to ask the replica anew where the last one ended.
func AfterLastTransaction(ctx context.Context, clock base.Clock, ending func(error) bool, admit func() error) error {
	err := admit()
	if err == nil || !ending(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, markersPatience)
	defer cancel()
	timer := clock.NewTimer(markersPause)
	defer timer.Stop()
	for {
		select {
		case <-timer.C():
		case <-ctx.Done():
			return err
		}
		if err = admit(); err == nil || !ending(err) {
			return err
		}
		timer.Reset(markersPause)
	}
}
