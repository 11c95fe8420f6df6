package coordapi

import (
	"errors"
	"strings"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/kafka"
)

// unlessAbandoned calls apply until a coordinator no longer suspects that the request is late. It
// returns an error for which isLate is true only if the client has abandoned the request.
func unlessAbandoned(c kafka.Client, apply func(base.Arrival) error) (err error) {
	for arrival := range c.Arrivals {
		if errors.Is(err, base.ErrUnordered) {
			break // the connection has been drained for the client's retry
		}
		if err = apply(arrival); !isLate(err) && !errors.Is(err, base.ErrUnordered) {
			break
		}
	}
	return err
}

func isLate(err error) bool {
	return errors.Is(err, coordinator.ErrLate) || errors.Is(err, txn.ErrLate)
}

// origin identifies the sender of a request to the group coordinator.
func origin(c kafka.Client, a base.Arrival) coordinator.Origin {
	return coordinator.Origin{Client: c.ID + "@" + c.Host, Node: strings.HasPrefix(c.ID, access.NodeClient), Arrival: a}
}
