package adminclient

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/properties"
)

// DescribeNodesRequest returns a request for the named properties of nodes.
func DescribeNodesRequest(names []string, nodes ...int32) *kmsg.DescribeConfigsRequest {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, id := range nodes {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName, r.ConfigNames = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id)), names
		req.Resources = append(req.Resources, r)
	}
	return req
}

// SetNodeRequest returns a request that sets a boolean property of a node.
func SetNodeRequest(node int32, property string, on bool) *kmsg.IncrementalAlterConfigsRequest {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(node))
	p := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	p.Name, p.Op, p.Value = property, kmsg.IncrementalAlterConfigOpSet, kmsg.StringPtr(strconv.FormatBool(on))
	r.Configs = append(r.Configs, p)
	req.Resources = append(req.Resources, r)
	return req
}

// Values returns described properties by name. A null value is empty.
func Values(configs []kmsg.DescribeConfigsResponseResourceConfig) map[string]string {
	values := make(map[string]string)
	for _, p := range configs {
		values[p.Name] = ""
		if p.Value != nil {
			values[p.Name] = *p.Value
		}
	}
	return values
}

// OwnProperties queries a node for its own properties, and returns those of names that it has.
func OwnProperties(ctx context.Context, client *kgo.Client, node int32, names ...string) (map[string]string, error) {
	resp, err := DescribeNodesRequest(names, node).RequestWith(ctx, client.Broker(int(node)))
	if err != nil {
		return nil, err
	}
	if len(resp.Resources) == 0 {
		return nil, ErrNoResult
	}
	return Values(resp.Resources[0].Configs), kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

// DrainProperties are the properties that [ParseDrainState] reads.
var DrainProperties = []string{properties.Draining, properties.NodeShards, properties.DrainObstacle}

// DrainState is the drain state of a node.
type DrainState struct {
	Drains   bool // the node supports draining; a Kafka broker does not
	Draining bool
	Shards   int    // shards with a replica on the node; -1 if unknown
	Obstacle string // why the replicas cannot move
}

// Wait returns why a draining node is not empty yet, or "" if it is empty or not draining.
func (s DrainState) Wait() string {
	if !s.Draining {
		return ""
	}
	return properties.DrainWait(s.Shards, s.Obstacle)
}

// ParseDrainState returns the drain state in the properties of a node.
func ParseDrainState(values map[string]string) DrainState {
	draining, drainingErr := strconv.ParseBool(values[properties.Draining])
	shards, err := strconv.Atoi(values[properties.NodeShards])
	if err != nil {
		shards = -1
	}
	return DrainState{drainingErr == nil, draining, shards, values[properties.DrainObstacle]}
}

// Transfer is a snapshot transfer that builds a replica on a node.
type Transfer struct {
	Shard   uint64  `json:"shard"`
	From    int32   `json:"from"` // 0 if unknown
	To      int32   `json:"to"`
	Bytes   int64   `json:"bytes"`
	Total   int64   `json:"total"` // an estimate
	Seconds float64 `json:"seconds"`
	Refused string  `json:"refused,omitempty"` // why the transfer is currently rejected
	// Resumed is the part of Bytes from before the transfer was last interrupted.
	Resumed int64 `json:"resumed,omitempty"`
	// RemainingSeconds is an estimate, or 0 if unknown.
	RemainingSeconds float64 `json:"remaining_seconds,omitempty"`
}

// Remaining returns RemainingSeconds, rounded up.
func (t Transfer) Remaining() time.Duration {
	return time.Duration(math.Ceil(t.RemainingSeconds)) * time.Second
}

// TransfersTo returns the incoming transfers in the properties of a node.
func TransfersTo(node int32, values map[string]string) (out []Transfer, err error) {
	value := values[properties.Transfers]
	if value == "" {
		return nil, nil
	}
	var list []struct {
		Transfer
		Node            int32
		Incoming        bool
		Millis          int64 `json:"ms"`
		RemainingMillis int64 `json:"remaining_ms"`
	}
	if err := json.Unmarshal([]byte(value), &list); err != nil {
		return nil, fmt.Errorf("%s of broker %d: %w", properties.Transfers, node, err)
	}
	for _, t := range list {
		if t.Incoming {
			t.From, t.To, t.Seconds = t.Node, node, (time.Duration(t.Millis) * time.Millisecond).Seconds()
			t.RemainingSeconds = (time.Duration(t.RemainingMillis) * time.Millisecond).Seconds()
			out = append(out, t.Transfer)
		}
	}
	return out, nil
}

// OwnProperty queries a broker for a property that only that broker reports. It returns
// errors.ErrUnsupported if the broker does not have the property.
func OwnProperty(ctx context.Context, client *kgo.Client, id int32, name string) (string, error) {
	values, err := OwnProperties(ctx, client, id, name)
	value, ok := values[name]
	if err == nil && !ok {
		err = errors.ErrUnsupported
	}
	return value, err
}

// SetNodeError returns the error in the response to an SetNodeRequest.
func SetNodeError(node int32, resp kmsg.Response) error {
	for _, o := range resp.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		return Annotate(kerr.ErrorForCode(o.ErrorCode), wire.String(o.ErrorMessage), "node %d", node)
	}
	return fmt.Errorf("node %d: %w", node, ErrNoResult)
}
