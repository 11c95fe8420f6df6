package cluster_test

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/leatlog/leat"
)

// These are the recipes of docs/how-to/queues.md. TestQueueRecipesMatchDocs keeps them identical.

func enqueueUnique(ctx context.Context, log *leat.Log, pending *leat.Table, key []byte, at time.Time) error {
	job := leat.Record{Topic: "reports", Key: key, Value: []byte(rand.Text()), Headers: []leat.Header{leat.NotBefore(at)}}
	return log.Update(ctx, func(tx *leat.Tx) error {
		if _, ok, err := tx.Get(pending, key); ok || err != nil {
			return err
		}
		return errors.Join(tx.Put(pending, key, job.Value), tx.Produce(job))
	})
}

func workUnique(ctx context.Context, log *leat.Log, pending *leat.Table, run func(ctx context.Context, key []byte) error) error {
	return log.Work(ctx, "reporter", []string{"reports"}, func(ctx context.Context, j *leat.Job) error {
		var wanted bool
		err := log.Update(ctx, func(tx *leat.Tx) error {
			id, ok, err := tx.Get(pending, j.Key)
			if wanted = ok && string(id) == string(j.Value); wanted || err != nil {
				return err
			}
			return tx.Ack(j) // the job was canceled
		})
		if !wanted || err != nil {
			return err
		}
		if err := run(ctx, j.Key); err != nil {
			return err
		}
		return log.Update(ctx, func(tx *leat.Tx) error {
			id, _, err := tx.Get(pending, j.Key)
			if err == nil && string(id) == string(j.Value) { // otherwise it was canceled while it ran
				err = tx.Delete(pending, j.Key)
			}
			return errors.Join(err, tx.Ack(j))
		})
	})
}
