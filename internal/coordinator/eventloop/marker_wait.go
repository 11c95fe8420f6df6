package eventloop

import (
	"context"
	"time"

	"github.com/leatlog/leat/internal/base"
)

const (
	// markerWaitTimeout is how long a batch waits for the markers of its producer's previous
	// transaction (add.partitions.to.txn.retry.backoff.max.ms). markerPollInterval is the time
	// between attempts.
	markerWaitTimeout  = 100 * time.Millisecond
	markerPollInterval = 2 * time.Millisecond
)

// AfterLastTransaction retries admit, for up to markerWaitTimeout, while ending reports that the
// producer's previous transaction is still ending. With transaction version 2, a producer begins
// its next transaction as soon as the previous outcome is decided, and in a cluster the markers are
// written after that. Retrying here is faster than returning the error to the client. Each call of
// admit must ask the replica again where the previous transaction ended.
func AfterLastTransaction(ctx context.Context, clock base.Clock, ending func(error) bool, admit func() error) error {
	err := admit()
	if err == nil || !ending(err) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, markerWaitTimeout)
	defer cancel()
	for err != nil && ending(err) && base.Sleep(ctx, clock, markerPollInterval) == nil {
		err = admit()
	}
	return err
}
