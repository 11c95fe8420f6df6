package records

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// Two members end up with the assignment of the assignor that they request.
func TestGroupAssignors(t *testing.T) {
	for _, tt := range []struct {
		name    string
		ask     leat.Assignor
		a, b    []leat.TopicPartition
		running leat.Assignor
	}{
		{"range", leat.Range, append(parts("t", 0, 1), parts("u", 0, 1)...), append(parts("t", 2), parts("u", 2)...), leat.Range},
		{"round-robin", leat.RoundRobin, append(parts("t", 0, 2), parts("u", 1)...), append(parts("t", 1), parts("u", 0, 2)...), leat.RoundRobin},
		{"sticky", leat.Sticky, nil, nil, leat.Uniform},
		{"default", "", nil, nil, leat.Uniform},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := fixture.Open(t, leat.Config{})
			fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 3})
			fixture.CreateTopic(t, l, "u", leat.TopicConfig{Partitions: 3})
			ctx, cancel := context.WithCancel(fixture.Context(t))
			got := make(chan struct{}, 1)
			poke := leat.OnAssigned(func(context.Context, []leat.TopicPartition) {
				select {
				case got <- struct{}{}:
				default:
				}
			})
			var members []*leat.ConsumerGroup
			polled := make(chan error, 2)
			for _, id := range []string{"a", "b"} { // static, so that their order is known
				g := fixture.JoinGroup(t, l, "g", []string{"t", "u"}, leat.WithAssignor(tt.ask), leat.WithInstanceID(id), poke)
				members = append(members, g)
				go func() {
					_, err := g.Poll(ctx, 1) // blocks: there is nothing to read
					polled <- err
				}()
			}
			for n := 0; n == 0 || n+len(members[0].Assignment()) != 6; n = len(members[1].Assignment()) {
				select {
				case <-got:
				case <-ctx.Done():
					t.Fatal(members[0].Assignment(), members[1].Assignment())
				}
			}
			a, b := members[0].Assignment(), members[1].Assignment()
			require.ElementsMatch(t, append(parts("t", 0, 1, 2), parts("u", 0, 1, 2)...), append(a, b...))
			if tt.a != nil {
				require.Equal(t, tt.a, a)
				require.Equal(t, tt.b, b)
			}
			d, err := l.DescribeGroup(ctx, "g")
			require.NoError(t, err)
			require.Equal(t, tt.running, d.Assignor)
			cancel()
			for range members {
				if err := <-polled; !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			}
		})
	}
}
