package kafka

import (
	"encoding/binary"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
)

// request is a frame with its header parsed.
type request struct {
	key, version  int16
	correlationID int32
	clientID      []byte // aliases the frame
	api           *api   // nil if the API is unknown
	supported     bool   // the version is supported
	body          []byte
	cost          int64     // memory for decoding and the response, in addition to the frame
	begun         time.Time // when the request was read
	throttle      int32     // throttle time for the response, in milliseconds
}

// requestRules bounds a request's memory in addition to its frame. A string or number in a list
// costs as much as a struct, because the response has a struct for each.
var requestRules = wire.Rules{Limit: 64 << 20, ListBytes: 256, Trailing: true}

// errMalformed is wrapped by every error about a malformed request.
var errMalformed = wire.ErrMalformed

// parseRequest parses a frame's header and checks that its body is safe to decode. An unsupported
// API or version is not an error.
func parseRequest(frame []byte) (request, error) {
	if len(frame) < 8 {
		return request{}, fmt.Errorf("%w: %d bytes is too short for a request header", errMalformed, len(frame))
	}
	r := request{
		key:           int16(binary.BigEndian.Uint16(frame)),
		version:       int16(binary.BigEndian.Uint16(frame[2:])),
		correlationID: int32(binary.BigEndian.Uint32(frame[4:])),
	}
	r.api = findAPI(r.key)
	if r.api == nil {
		return r, nil
	}
	r.supported = r.version >= r.api.Min && r.version <= r.api.Max
	if !r.supported {
		return r, nil
	}
	var err error
	if r.clientID, r.body, err = wire.SkipString(frame[8:]); err != nil { // the client ID is never a compact string
		return r, err
	}
	if r.api.Flexible(r.version) {
		if r.body, err = wire.SkipTags(r.body); err != nil {
			return r, err
		}
	}
	r.cost, err = r.api.Request.Check(r.version, r.body, requestRules)
	return r, err
}

// decode decodes the request body.
func (r *request) decode() (kmsg.Request, error) {
	req := r.api.Key.Request()
	req.SetVersion(r.version)
	read := req.ReadFrom
	if u, ok := req.(interface{ UnsafeReadFrom([]byte) error }); ok && r.api.handle == nil {
		read = u.UnsafeReadFrom // the strings are not retained
	}
	if err := read(r.body); err != nil {
		return nil, fmt.Errorf("%w: %s version %d: %w", errMalformed, r.api.Key.Name(), r.version, err)
	}
	return req, nil
}

// first adds k to seen and reports whether it was new. Handlers use it to respond to duplicate
// entries once; otherwise a small request could produce an unbounded response.
func first[K comparable](seen map[K]struct{}, k K) bool {
	_, again := seen[k]
	seen[k] = struct{}{}
	return !again
}

// appendHeader appends a placeholder for the length prefix, and the response header.
func (r *request) appendHeader(dst []byte) []byte {
	dst = append(dst, 0, 0, 0, 0)
	dst = binary.BigEndian.AppendUint32(dst, uint32(r.correlationID))
	if r.api.ResponseHeaderHasTags(r.version) {
		dst = append(dst, 0) // no tagged fields
	}
	return dst
}

// encode encodes a response as a frame.
func (r *request) encode(resp kmsg.Response) []byte {
	resp.SetVersion(r.version)
	if r.throttle > 0 {
		if t, ok := resp.(kmsg.SetThrottleResponse); ok {
			t.SetThrottle(r.throttle)
		}
	}
	frame := resp.AppendTo(r.appendHeader(nil))
	binary.BigEndian.PutUint32(frame, uint32(len(frame)-4))
	return frame
}

// requestTimeout converts a client's timeout to a duration of at most 30 minutes.
func requestTimeout(millis int32) time.Duration {
	return min(max(time.Duration(millis)*time.Millisecond, 0), 30*time.Minute)
}
