package peer

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// groupResult is the part of a response that concerns one group.
type groupResult[R any] struct {
	group  string
	result R
}

// requestGroups sends a request for a set of distinct groups, extracts the results with read, and
// returns them in the order of groups. The response must cover exactly the requested groups.
func requestGroups[R any](ctx context.Context, p *Pool, id base.NodeID, req kmsg.Request, groups []string,
	read func(from responseErrors, resp kmsg.Response) ([]groupResult[R], error)) ([]R, error) {
	asked := make(map[string]int, len(groups))
	for i, g := range groups {
		if _, again := asked[g]; again {
			return nil, fmt.Errorf("%w: duplicate group %q", ErrInvalidRequest, g)
		}
		asked[g] = i
	}
	resp, err := p.Do(ctx, id, req)
	if err != nil {
		return nil, err
	}
	from := responseErrors{id, kmsg.Key(req.Key())}
	answers, err := read(from, resp)
	if err != nil {
		return nil, err
	}
	out := make([]R, len(groups))
	for _, a := range answers {
		i, ok := asked[a.group]
		if !ok {
			return nil, fmt.Errorf("%w: response from node %d to %s has unexpected or duplicate group %q", ErrMalformed, id, from.api.Name(), a.group)
		}
		delete(asked, a.group)
		out[i] = a.result
	}
	for g := range asked {
		return nil, from.missing(fmt.Sprintf("group %q", g))
	}
	return out, nil
}
