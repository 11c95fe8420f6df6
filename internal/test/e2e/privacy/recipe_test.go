package privacy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestRecipesMatchDocs(t *testing.T) {
	words := func(text []byte) string { return strings.Join(strings.Fields(string(text)), " ") }
	page, err := os.ReadFile("../../../../docs/how-to/erasure.md")
	require.NoError(t, err)
	source, err := os.ReadFile("recipe_source_test.go")
	require.NoError(t, err)
	for _, block := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllSubmatch(page, 2) {
		require.Contains(t, words(source), words(block[1]))
	}
}

// workMailer runs the jobs of the queue "mailer" for a while.
func workMailer(t *testing.T, l *leat.Log, fn func(j *leat.Job) error) {
	ctx, stop := context.WithTimeout(t.Context(), 5*time.Second)
	defer stop()
	err := l.Work(ctx, "mailer", []string{"mails"}, func(_ context.Context, j *leat.Job) error { return fn(j) })
	require.True(t, err == nil || errors.Is(err, context.DeadlineExceeded), err)
}

func deadJobs(t *testing.T, l *leat.Log) []leat.JobInfo {
	jobs, next, err := l.Jobs(t.Context(), "mailer", leat.JobQuery{State: leat.JobDead, Limit: 1000})
	require.NoError(t, err)
	require.Empty(t, next)
	return jobs
}

func TestRecipeErasesTheErrorsOfJobs(t *testing.T) {
	for _, withCopy := range []bool{true, false} {
		t.Run(fmt.Sprint("copy=", withCopy), func(t *testing.T) {
			eachDeployment(t, func(t *testing.T, d deployment) {
				const others = 110 // more than a page
				m, ctx := markers{}, t.Context()
				fixture.CreateTopic(t, d.Log, "customers", table(0))
				fixture.CreateTopic(t, d.Log, "mails", leat.TopicConfig{})
				put(t, d.Log, "customers", []byte("c-1005"), m.new("row", 0))
				require.NoError(t, d.AlterQueue(ctx, "mailer", func(c *leat.QueueConfig) { c.DeadLetterCopy = withCopy }))
				outcomes := map[string]error{
					"redriven": leat.Reject(fmt.Errorf("%s", m.new("error of a redriven job", 0))),
					"dead":     leat.Reject(fmt.Errorf("%s", m.new("error of a dead job", 0))),
					"retrying": leat.RetryAfter(time.Hour, fmt.Errorf("%s", m.new("error of a retrying job", 0))),
					"other":    leat.Reject(errors.New("another customer's error")),
				}
				job := func(key, value string) leat.Record {
					return leat.Record{Topic: "mails", Key: []byte(key), Value: []byte(value)}
				}
				jobs := []leat.Record{job("c-1005", "redriven"), job("c-1005", "dead"), job("c-1005", "retrying")}
				for i := range others {
					jobs = append(jobs, job(fmt.Sprint("c-", i), "other"))
				}
				produce(t, d.Log, leat.Uncompressed, jobs...)
				workMailer(t, d.Log, func(j *leat.Job) error { return outcomes[string(j.Value)] })
				if withCopy {
					require.NoError(t, fixture.OnlyError(d.RunJob(ctx, "mailer", leat.JobID{Topic: "mails"})))
					workMailer(t, d.Log, func(*leat.Job) error { return nil })
				}
				require.Len(t, d.search(m), len(m))

				require.NoError(t, eraseCustomer(ctx, d.Log))
				require.Empty(t, d.search(m))
				dead := deadJobs(t, d.Log)
				if !withCopy {
					require.Len(t, dead, others+2, "a letter without a key stays, without its error")
					return
				}
				require.Len(t, dead, others)
				require.Equal(t, "another customer's error", dead[0].LastError)
				sent, err := d.Redrive(ctx, "mailer")
				require.NoError(t, err)
				require.Equal(t, others, sent)
			})
		})
	}
}

func TestRecipeLosesNoDeadLetter(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, _ *faultdisk.Disk) {
		ctx := t.Context()
		fixture.CreateTopic(t, l, "mails", leat.TopicConfig{})
		workMailer(t, l, nil)
		require.NoError(t, rewriteDeadLetters(ctx, l, "mailer"), "without a dead letter topic")

		produce(t, l, leat.Uncompressed, leat.Record{Topic: "mails", Key: []byte("k"), Value: []byte("v")})
		workMailer(t, l, func(*leat.Job) error { return leat.Reject(errors.New("failed")) })
		letters, err := fixture.NewConsumer(t, l, leat.Assign("dlq.mailer")).Poll(ctx, 1)
		require.NoError(t, err)
		produce(t, l, leat.Uncompressed, letters...) // as a call does that is interrupted before its deletion
		require.Len(t, deadJobs(t, l), 2)
		require.NoError(t, rewriteDeadLetters(ctx, l, "mailer"))
		require.Len(t, deadJobs(t, l), 1)

		produce(t, l, leat.Uncompressed, leat.Record{Topic: "dlq.mailer", Headers: []leat.Header{{Key: leat.DeadLetterGroupHeader, Value: []byte("other")}}})
		require.ErrorContains(t, rewriteDeadLetters(ctx, l, "mailer"), "another queue")
		require.Len(t, fixture.CommittedValues(t, l, "dlq.mailer"), 2)
	})
}
