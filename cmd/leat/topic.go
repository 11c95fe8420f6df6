package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
)

func (a *app) topicCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "topic",
		Aliases: []string{"topics"},
		Short:   "Create, list, describe, alter and delete topics",
	}
	cmd.AddCommand(a.topicCreateCommand(), a.topicListCommand(), a.topicDescribeCommand(), a.topicAlterCommand(), a.topicDeleteCommand())
	return cmd
}

// property splits the value of a flag into a property's name and its value.
func property(flag, s string) (name, value string, err error) {
	name, value, ok := strings.Cut(s, "=")
	if !ok || name == "" {
		return "", "", usagef("--%s %q must have the form property=value, such as retention.ms=86400000", flag, s)
	}
	return name, value, nil
}

// topicsOf returns the details of the named topics, or of all topics if names is empty. The error
// covers the missing topics.
func topicsOf(details kadm.TopicDetails, names []string) ([]kadm.TopicDetail, error) {
	if len(names) == 0 {
		return details.Sorted(), nil
	}
	var out []kadm.TopicDetail
	var errs []error
	for _, name := range names {
		d, ok := details[name]
		if !ok {
			d.Topic = name
		}
		if err := topicError(&d); err != nil {
			errs = append(errs, err)
			continue
		}
		out = append(out, d)
	}
	return out, errors.Join(errs...)
}

// awaitTopics waits until a change appears in the metadata, so that the next command sees it.
// Apache Kafka propagates metadata after it responds. If ctx is done first, the change has still
// been made.
func awaitTopics(ctx context.Context, adm *kadm.Client, names []string, changed func(kadm.TopicDetail) bool) {
	for again := newPace(20); ; {
		details, err := adm.ListTopicsWithInternal(ctx, names...)
		late := func(name string) bool { return !changed(details[name]) }
		if err != nil || !slices.ContainsFunc(names, late) || again.wait(ctx) != nil {
			return
		}
	}
}
