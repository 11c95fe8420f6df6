package console

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// jobTab is a tab of the jobs page.
type jobTab struct {
	State queue.State // "" for all
	Count int64       // may be unknown
}

// describeQueue returns the state of a queue for the pages of its jobs, which do not wait long for it.
func describeQueue(ctx context.Context, client *kgo.Client, name string) *adminclient.Queue {
	ctx, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	return adminclient.DescribeQueues(ctx, client, []string{name})[0]
}

// jobTabs returns the tabs of a queue's jobs page, and the reasons for their unknown counts.
func jobTabs(q *adminclient.Queue) (tabs []jobTab, gaps []string) {
	dead := sum(q.Dead, q.DeadLetters) // the tab also lists the jobs on their way to the dead letter topic
	counts := map[queue.State]int64{queue.InFlight: q.InFlight, queue.Retrying: q.Retrying, queue.Dead: dead,
		queue.Blocked: q.Blocked, queue.Scheduled: q.Scheduled, queue.Ready: q.Ready}
	tabs = []jobTab{{Count: sum(q.Depth, dead)}}
	for _, state := range queueapi.States {
		tabs = append(tabs, jobTab{state, counts[state]})
	}
	for _, reason := range q.Unknown {
		gaps = append(gaps, "Some counts are unknown: "+reason)
	}
	return tabs, gaps
}
