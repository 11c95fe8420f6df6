package adminclient

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/wire/queueapi"
)

// FindSchedules returns the schedules with some names, as far as they exist and the client may list them.
func FindSchedules(ctx context.Context, client *kgo.Client, names ...string) (map[string]queueapi.Schedule, error) {
	found := make(map[string]queueapi.Schedule)
	for req := (queueapi.Request{Op: queueapi.ListSchedules}); ; {
		page, err := Operate(ctx, client, &req)
		for _, s := range page.Schedules {
			if slices.Contains(names, s.Name) {
				found[s.Name] = s.Schedule
			}
		}
		if err != nil || page.Next == "" {
			return found, err
		}
		req.Page = page.Next
	}
}

// ScheduleReplaced returns the consequence of setting a schedule with the name of s.
func ScheduleReplaced(s queueapi.Schedule) string {
	return fmt.Sprintf("This replaces the existing schedule %s (%s, to topic %s). Its timing, key, value and headers are lost.", s.Name, FormatTiming(s), s.Topic)
}
