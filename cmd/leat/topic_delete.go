package main

import (
	"context"
	"errors"
	"io"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// deletedTopic is a topic in the JSON output of topic delete.
type deletedTopic struct {
	Name    string `json:"name"`
	Deleted bool   `json:"deleted"` // false if it did not exist
}

func (a *app) topicDeleteCommand() *cobra.Command {
	var ifExists bool
	cmd := &cobra.Command{
		Use:               "delete TOPIC...",
		Aliases:           []string{"rm"},
		Short:             "Delete topics with all their records",
		Args:              cobra.MinimumNArgs(1),
		ValidArgsFunction: a.completeTopics,
	}
	cmd.Flags().BoolVar(&ifExists, "if-exists", false, "succeed if a topic does not exist")
	cmd.RunE = a.withAdmin(func(ctx context.Context, adm *kadm.Client, topics []string) error {
		results, err := adm.DeleteTopics(ctx, topics...)
		if err != nil {
			return err
		}
		done := []deletedTopic{}
		errs := []error{missingResults("topic", topics, results)}
		for _, r := range results.Sorted() {
			missing := errors.Is(r.Err, kerr.UnknownTopicOrPartition)
			if r.Err != nil && (!missing || !ifExists) {
				errs = append(errs, annotate(r.Err, r.ErrMessage, "topic %q", r.Topic))
				continue
			}
			done = append(done, deletedTopic{r.Topic, !missing})
			awaitTopics(ctx, adm, []string{r.Topic}, func(d kadm.TopicDetail) bool { return d.Err != nil })
		}
		err = a.print(done, func(w io.Writer) {
			for _, t := range done {
				if t.Deleted {
					row(w, "deleted "+t.Name)
				} else {
					row(w, t.Name+" does not exist")
				}
			}
		})
		return errors.Join(append(errs, err)...)
	})
	return cmd
}
