package privacy

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat"
)

// These are the recipes of docs/how-to/erasure.md. TestRecipesMatchDocs keeps them identical.

func eraseCustomer(ctx context.Context, log *leat.Log) error {
	customers, err := leat.OpenTable(ctx, log, "customers", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
	if err != nil {
		return err
	}
	if err := customers.Delete(ctx, "c-1005"); err != nil {
		return err
	}
	if _, err := log.CancelJobs(ctx, "mailer", leat.JobSelection{Key: []byte("c-1005")}); err != nil {
		return err
	}
	if err := rewriteDeadLetters(ctx, log, "mailer"); err != nil { // see below
		return err
	}
	result, err := log.Erase(ctx, func(p leat.EraseProgress) { fmt.Println(p.Node, p.Step, p.Done, p.Total) })
	if err != nil {
		return err // names each node that may still have the data
	}
	for _, t := range result.Tombstones {
		fmt.Printf("%s partition %d keeps %d deleted keys until %v\n", t.Topic, t.Partition, t.Count, t.Until)
	}
	for _, p := range result.Postponed {
		fmt.Printf("%s needs another erasure: %s\n", p.Topic, p.Reason)
	}
	return nil
}

func rewriteDeadLetters(ctx context.Context, log *leat.Log, queue string) error {
	info, err := log.DescribeQueue(ctx, queue)
	if err != nil || info.Config.DeadLetterTopic == "" {
		return err
	}
	topic, err := log.Topic(ctx, info.Config.DeadLetterTopic)
	if errors.Is(err, leat.ErrUnknownTopic) {
		return nil // no job has died yet
	} else if err != nil {
		return err
	}
	consumer, err := log.NewConsumer(leat.Assign(topic.Name()))
	if err != nil {
		return err
	}
	defer consumer.Close()

	letters := make(map[string]leat.Record) // by job and time, so that a repeated call drops duplicates
	for r, err := range consumer.RecordsToEnd(ctx) {
		if err != nil {
			return err
		}
		header := make(map[string]string)
		for _, h := range r.Headers {
			header[h.Key] = string(h.Value)
		}
		if header[leat.DeadLetterGroupHeader] != queue {
			return fmt.Errorf("%s also has the dead letters of another queue", topic.Name())
		}
		if r.Key == nil { // the error may be about anyone
			r.Headers = slices.DeleteFunc(slices.Clone(r.Headers), func(h leat.Header) bool { return h.Key == leat.DeadLetterErrorHeader })
		}
		job := header[leat.DeadLetterTopicHeader] + ":" + header[leat.DeadLetterPartitionHeader] + ":" + header[leat.DeadLetterOffsetHeader]
		letters[fmt.Sprint(job, "@", r.Timestamp.UnixMilli())] = r
	}

	producer, err := log.NewProducer()
	if err != nil {
		return err
	}
	defer producer.Close()
	for page, more := "", true; more; more = page != "" {
		var jobs []leat.JobInfo
		if jobs, page, err = log.Jobs(ctx, queue, leat.JobQuery{State: leat.JobDead, Page: page}); err != nil {
			return err
		}
		var keep []leat.Record
		for _, j := range jobs {
			id := fmt.Sprint(j.JobID, "@", j.Since.UnixMilli())
			if r, ok := letters[id]; ok {
				keep = append(keep, r)
				delete(letters, id)
			}
		}
		if _, err := producer.ProduceSync(ctx, keep...); err != nil {
			return err
		}
	}

	for _, tp := range consumer.Assignment() {
		end, err := consumer.Position(tp)
		if err != nil {
			return err
		}
		partition, err := topic.Partition(tp.Partition)
		if err != nil {
			return err
		}
		if err := partition.DeleteRecords(ctx, end); err != nil {
			return err
		}
	}
	return nil
}
