package peer

import (
	"context"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
)

// Coordinator is the node that coordinates a group.
type Coordinator struct {
	Group string
	Node  base.NodeID
	Host  string
	Port  uint16
	Err   error // an *Error
}

// FindCoordinator asks a node for the coordinators of groups. The results are in the order of
// groups.
func (p *Pool) FindCoordinator(ctx context.Context, id base.NodeID, groups ...string) ([]Coordinator, error) {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.CoordinatorKeys = groups
	return requestGroups(ctx, p, id, req, groups, func(from responseErrors, resp kmsg.Response) (out []groupResult[Coordinator], err error) {
		for _, o := range resp.(*kmsg.FindCoordinatorResponse).Coordinators {
			c := Coordinator{Group: o.Key, Err: from.group(o.Key, o.ErrorCode, o.ErrorMessage)}
			if c.Err == nil {
				if o.NodeID <= 0 || o.Port < 0 || o.Port > math.MaxUint16 {
					return nil, fmt.Errorf("%w: node %d returned an invalid coordinator for group %q: node %d, port %d", ErrMalformed, id, o.Key, o.NodeID, o.Port)
				}
				c.Node, c.Host, c.Port = nodeID(o.NodeID), o.Host, uint16(o.Port)
			}
			out = append(out, groupResult[Coordinator]{o.Key, c})
		}
		return out, nil
	})
}
