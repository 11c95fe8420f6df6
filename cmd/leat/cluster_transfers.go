package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/admin/bytesize"
)

func writeTransfer(w io.Writer, t admin.Transfer) {
	if t.Refused != "" {
		fmt.Fprintf(w, "shard %d cannot be transferred from broker %s to broker %d: %s\n", t.Shard, broker(t.From), t.To, printable(t.Refused))
		return
	}
	fmt.Fprintf(w, "transferring shard %d from broker %s to broker %d: ", t.Shard, broker(t.From), t.To)
	if t.Bytes == 0 && t.Total == 0 {
		fmt.Fprintln(w, "starting")
		return
	}
	fmt.Fprintf(w, "%s of %s", bytesize.Format(t.Bytes), bytesize.Format(max(t.Bytes, t.Total)))
	if t.Total > 0 {
		fmt.Fprintf(w, ", %d %%", min(100, 100*t.Bytes/t.Total))
	}
	if t.Seconds > 0 {
		fmt.Fprintf(w, ", %s/s", bytesize.Format(int64(float64(t.Bytes-t.Resumed)/t.Seconds)))
	}
	if left := t.Remaining(); left > 0 {
		fmt.Fprintf(w, ", %v left", left)
	}
	fmt.Fprintln(w)
}

func broker(id int32) string {
	if id == 0 {
		return "?"
	}
	return strconv.Itoa(int(id))
}

// ownProperty queries a broker for a property that only that broker reports. It returns
// errors.ErrUnsupported if the broker does not have the property.
func ownProperty(ctx context.Context, client *kgo.Client, id int32, name string) (string, error) {
	values, err := admin.OwnProperties(ctx, client, id, name)
	value, ok := values[name]
	if err == nil && !ok {
		err = errors.ErrUnsupported
	}
	return value, err
}
