package bench

import (
	"context"
	"errors"
)

// fill sends records until their values total at least total bytes, waits for the acknowledgements,
// and returns the number of records.
func fill(ctx context.Context, in Instance, values *Values, total int64) (n int64, err error) {
	p, err := in.NewProducer(ctx, Throughput)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, p.Close()) }()
	for ; n*int64(values.size) < total; n++ {
		if err := p.Send(ctx, nil, values.Next()); err != nil {
			return n, err
		}
	}
	return n, p.Flush(ctx)
}
