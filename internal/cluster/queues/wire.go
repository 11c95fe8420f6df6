package queues

import (
	"encoding/json"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kbin"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
)

// shareOp is the operation of a shareRequest.
type shareOp string

const (
	exchange   shareOp = "exchange"
	hold       shareOp = "hold"
	alter      shareOp = "alter"
	describe   shareOp = "describe"
	list       shareOp = "list"
	act        shareOp = "act"
	listGroups shareOp = "groups"
)

// shareRequest is a call of a sharetype.Leader, or of ShareGroups. The field names of the types of packages
// queue and share are part of the protocol. Group names need not be UTF-8.
type shareRequest struct {
	Op        shareOp        `json:"op"`
	Topic     engine.TopicID `json:"topic"`
	Partition int32          `json:"partition"`
	Group     []byte         `json:"group"`

	Request     queue.Request    `json:"request,omitzero"`
	Acks        []queue.Ack      `json:"acks,omitempty"`
	Independent bool             `json:"independent,omitempty"`
	Leave       queue.AckType    `json:"leave,omitempty"`
	Owner       queue.Owner      `json:"owner,omitzero"`
	Change      sharetype.Change `json:"change,omitzero"`
	Listing     queue.Listing    `json:"listing,omitzero"`
	Action      queue.Action     `json:"action,omitzero"`
	// Selection replaces the Listing of list.
	Selection *queue.Selection `json:"selection,omitempty"`

	// Call identifies the attempt in CallReplyPart. Waiter, unless 0, stands for notify in CallNotify.
	Call   uint64 `json:"call"`
	Waiter uint64 `json:"waiter,omitempty"`
	notify func()
}

// shareReply is the result of a shareRequest. It is encoded in Kafka's primitive types:
//
//	varint bytes: the JSON of wireReply
//	for each delivery: varlong offset, timestamp, lock | varint leader epoch, count, header count |
//	                   int8 attributes | bool suspect | varint bytes key, value, headers, last error
type shareReply struct {
	Err      *rpc.Error       `json:"error,omitempty"`
	Hold     int64            `json:"hold,omitempty"`
	Info     sharetype.Info   `json:"info,omitzero"`
	Groups   []wireShareGroup `json:"groups,omitempty"`
	Page     sharetype.Page   `json:"page,omitzero"`
	Outcome  queue.Outcome    `json:"outcome,omitzero"`
	Selected *queue.Selected  `json:"selected,omitempty"`
	result   sharetype.Result
}

type wireShareGroup struct {
	Name  []byte      `json:"name"`
	Floor base.Offset `json:"floor"`
}

// wireReply is a shareReply without its deliveries.
type wireReply struct {
	shareReply
	AckErrs     []*rpc.Error `json:"ack_errors,omitempty"`
	Unreceived  []queue.Ack  `json:"unreceived,omitempty"`
	ReadErr     *rpc.Error   `json:"read_error,omitempty"`
	Downloading bool         `json:"downloading,omitempty"`
	More        bool         `json:"more,omitempty"`
	Suspects    bool         `json:"suspects,omitempty"`
	// Losses are those of the suspect among the deliveries.
	Losses int `json:"losses,omitempty"`
}

var errShareReply = errors.New("malformed response from the leader of a share partition")

func (r *shareReply) appendTo(b []byte) ([]byte, error) {
	res := &r.result
	w := wireReply{shareReply: *r, Unreceived: res.Unreceived, ReadErr: rpc.EncodeError(res.ReadErr), Downloading: res.Downloading, More: res.More, Suspects: res.Suspects}
	for _, err := range res.AckErrs {
		w.AckErrs = append(w.AckErrs, rpc.EncodeError(err))
	}
	for i := range res.Deliveries {
		w.Losses += res.Deliveries[i].Losses
	}
	head, err := json.Marshal(w)
	size := len(head)
	for i := range res.Deliveries {
		d := &res.Deliveries[i]
		size += 32 + len(d.Key) + len(d.Value) + len(d.RawHeaders) + len(d.LastError)
	}
	b = kbin.AppendVarintBytes(slices.Grow(b, size), head)
	for i := range res.Deliveries {
		d := &res.Deliveries[i]
		b = kbin.AppendVarlong(kbin.AppendVarlong(kbin.AppendVarlong(b, int64(d.Offset)), d.Timestamp), d.Lock)
		b = kbin.AppendVarint(kbin.AppendVarint(kbin.AppendVarint(b, int32(d.LeaderEpoch)), int32(d.Count)), int32(d.NumHeaders))
		b = kbin.AppendBool(kbin.AppendInt8(b, d.Attributes), d.Suspect)
		b = kbin.AppendVarintBytes(kbin.AppendVarintBytes(kbin.AppendVarintBytes(b, d.Key), d.Value), d.RawHeaders)
		b = kbin.AppendVarintString(b, d.LastError)
	}
	return b, err
}

// decode decodes the response to a request with a number of acknowledgements. The deliveries alias b.
func (r *shareReply) decode(b []byte, acks int) error {
	in := kbin.Reader{Src: b}
	var w wireReply
	if json.Unmarshal(in.VarintBytes(), &w) != nil || w.AckErrs != nil && len(w.AckErrs) != acks {
		return errShareReply
	}
	*r = w.shareReply
	res := &r.result
	res.ReadErr, res.Downloading, res.More, res.Suspects = w.ReadErr.Decode(), w.Downloading, w.More, w.Suspects
	res.Unreceived = w.Unreceived
	for _, e := range w.AckErrs {
		res.AckErrs = append(res.AckErrs, e.Decode())
	}
	for len(in.Src) > 0 {
		var d queue.Delivery
		d.Offset, d.Timestamp, d.Lock = base.Offset(in.Varlong()), in.Varlong(), in.Varlong()
		d.LeaderEpoch, d.Count, d.NumHeaders = base.LeaderEpoch(in.Varint()), int(in.Varint()), int(in.Varint())
		d.Attributes, d.Suspect = in.Int8(), in.Bool()
		if d.Suspect {
			d.Losses, w.Losses = w.Losses, 0
		}
		d.Key, d.Value, d.RawHeaders, d.LastError = in.VarintBytes(), in.VarintBytes(), in.VarintBytes(), in.VarintString()
		if !in.Ok() || d.NumHeaders < 0 || d.NumHeaders > len(d.RawHeaders)/2 {
			return errShareReply
		}
		res.Deliveries = append(res.Deliveries, d)
	}
	return nil
}
