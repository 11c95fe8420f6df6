package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/admin/bytesize"
	"github.com/leatlog/leat/internal/properties"
)

// transfer is a snapshot transfer that builds a replica on a broker.
type transfer struct {
	Shard   uint64  `json:"shard"`
	From    int32   `json:"from"` // 0 if unknown
	To      int32   `json:"to"`
	Bytes   int64   `json:"bytes"`
	Total   int64   `json:"total"` // an estimate
	Seconds float64 `json:"seconds"`
	Refused string  `json:"refused,omitempty"` // why the transfer is currently rejected
}

func (t *transfer) write(w io.Writer) {
	if t.Refused != "" {
		fmt.Fprintf(w, "shard %d cannot be transferred from broker %s to broker %d: %s\n", t.Shard, broker(t.From), t.To, printable(t.Refused))
		return
	}
	fmt.Fprintf(w, "transferring shard %d from broker %s to broker %d: %s of %s", t.Shard, broker(t.From), t.To, bytesize.Format(t.Bytes), bytesize.Format(max(t.Bytes, t.Total)))
	if t.Total > 0 {
		fmt.Fprintf(w, ", %d %%", min(100, 100*t.Bytes/t.Total))
	}
	if t.Seconds > 0 {
		fmt.Fprintf(w, ", %s/s", bytesize.Format(int64(float64(t.Bytes)/t.Seconds)))
	}
	fmt.Fprintln(w)
}

func broker(id int32) string {
	if id == 0 {
		return "?"
	}
	return strconv.Itoa(int(id))
}

// incomingTransfers parses a broker's properties.Transfers and returns its incoming transfers.
func incomingTransfers(id int32, value string) (out []transfer, err error) {
	var list []struct {
		Shard    uint64
		Node     int32
		Incoming bool
		Bytes    int64
		Total    int64
		Millis   int64 `json:"ms"`
		Refused  string
	}
	if err := json.Unmarshal([]byte(value), &list); err != nil {
		return nil, fmt.Errorf("%s of broker %d: %w", properties.Transfers, id, err)
	}
	for _, t := range list {
		if t.Incoming {
			out = append(out, transfer{t.Shard, t.Node, id, t.Bytes, t.Total, (time.Duration(t.Millis) * time.Millisecond).Seconds(), t.Refused})
		}
	}
	return out, nil
}

// ownProperty queries a broker for a property that only that broker reports. It returns
// errors.ErrUnsupported if the broker does not have the property.
func ownProperty(ctx context.Context, client *kgo.Client, id int32, name string) (string, error) {
	values, err := ownProperties(ctx, client, id, name)
	value, ok := values[name]
	if err == nil && !ok {
		err = errors.ErrUnsupported
	}
	return value, err
}

// ownProperties returns those of the named properties that a broker has.
func ownProperties(ctx context.Context, client *kgo.Client, id int32, names ...string) (map[string]string, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	r := kmsg.NewDescribeConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id))
	r.ConfigNames = names
	req.Resources = append(req.Resources, r)
	resp, err := req.RequestWith(ctx, client.Broker(int(id)))
	if err != nil {
		return nil, err
	}
	if len(resp.Resources) == 0 {
		return nil, admin.ErrNoResult
	}
	values := make(map[string]string)
	for _, p := range resp.Resources[0].Configs {
		values[p.Name] = text(p.Value)
	}
	return values, kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}
