package kafkatest

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// repeatsMax bounds how often Proxy.Faults lists one fault, so that polling does not multiply them.
const repeatsMax = 6

// FaultKind is what a Fault does to a response.
type FaultKind string

// The kinds of faults.
const (
	Disconnect FaultKind = "disconnect" // closes the connection instead of responding
	Fail       FaultKind = "fail"       // sets an error code and clears the data beside it
	Empty      FaultKind = "empty"      // removes all elements of a list, or all record batches
	Truncate   FaultKind = "truncate"   // removes the last of several elements, or the last byte of record batches
)

// Fault is one change to a response. The broker has executed the request regardless.
type Fault struct {
	Key  kmsg.Key
	Kind FaultKind
	// Path names the struct that fails or the list that shrinks, by kmsg's field names:
	// "" for the response, "Topics", "Topics.Partitions". The last one at that path is changed.
	Path string
	// Code is the error code of Fail. Proxy.Faults lists UNKNOWN_SERVER_ERROR and one retriable
	// code; a test may set another.
	Code int16
	// Skip is the number of applicable responses that pass unchanged first.
	Skip int
	// Repeat also changes every later applicable response. Proxy.Faults leaves it false.
	Repeat bool
	// Undetectable is set if the changed response is a valid description of another cluster
	// state, such as a list of all groups that lacks one. A client can notice that only by
	// comparing the response with other information.
	Undetectable bool
}

// String returns a name that suits a subtest.
func (f Fault) String() string {
	s := fmt.Sprintf("%s#%d:%s", strings.TrimSuffix(f.Key.Name()+"."+f.Path, "."), f.Skip, f.Kind)
	if f.Kind == Fail {
		s += fmt.Sprintf("=%d", f.Code)
	}
	if f.Repeat {
		s += ":repeat"
	}
	return s
}

// matches reports whether f should be injected at the given applicable fault of a response.
func (f Fault) matches(at Fault) bool {
	return f.Key == at.Key && f.Kind == at.Kind && f.Path == at.Path && f.Undetectable == at.Undetectable &&
		(f.Skip == at.Skip || f.Repeat && f.Skip < at.Skip)
}

// site is a fault that applies to a particular response.
type site struct {
	Fault
	apply func(code int16)
}

// sitesOf returns the faults that apply to a response.
func sitesOf(req kmsg.Request, resp kmsg.Response) []site {
	key := kmsg.Key(req.Key())
	sites := []site{{Fault: Fault{Key: key, Kind: Disconnect}}}
	add := func(f Fault, apply func(int16)) {
		f.Key = key
		sites = slices.DeleteFunc(sites, func(s site) bool { return s.Fault == f })
		sites = append(sites, site{f, apply})
	}
	walk(reflect.ValueOf(resp).Elem(), "", func(path string, v reflect.Value) {
		if code := v.FieldByName("ErrorCode"); code.IsValid() && code.Int() == 0 && encodes(resp, code) {
			for _, c := range []int16{kerr.UnknownServerError.Code, retriableCode(key)} {
				add(Fault{Kind: Fail, Path: path, Code: c}, func(c int16) { clearData(v); code.SetInt(int64(c)) })
			}
		}
		for field, list := range v.Fields() {
			batches := field.Name == "RecordBatches"
			if !batches && !isStructList(list) || list.Len() == 0 {
				continue
			}
			f := Fault{Kind: Empty, Path: join(path, field.Name)}
			f.Undetectable = !batches && !requested(req, f.Path)
			add(f, func(int16) { list.SetLen(0) })
			f.Kind = Truncate
			if list.Len() > 1 {
				add(f, func(int16) { list.SetLen(list.Len() - 1) })
			}
		}
	})
	return sites
}

// walk visits a struct and the elements of its lists of structs, recursively.
func walk(v reflect.Value, path string, visit func(path string, v reflect.Value)) {
	visit(path, v)
	for field, list := range v.Fields() {
		if isStructList(list) {
			for i := range list.Len() {
				walk(list.Index(i), join(path, field.Name), visit)
			}
		}
	}
}

func isStructList(v reflect.Value) bool {
	return v.Kind() == reflect.Slice && v.Type().Elem().Kind() == reflect.Struct
}

func join(path, name string) string { return strings.TrimPrefix(path+"."+name, ".") }

// encodes reports whether the response's version has the error code field, which is 0.
func encodes(resp kmsg.Response, code reflect.Value) bool {
	before := resp.AppendTo(nil)
	code.SetInt(1)
	defer code.SetInt(0)
	return !bytes.Equal(before, resp.AppendTo(nil))
}

// clearData resets a struct to its defaults, except for its identifying fields.
func clearData(v reflect.Value) {
	blank := reflect.New(v.Type())
	blank.Interface().(interface{ Default() }).Default()
	for field, value := range v.Fields() {
		switch field.Name {
		case "Version", "Topic", "TopicID", "Partition", "Group", "Key", "Name", "ResourceType", "ResourceName",
			"User", "Entity", "Dir", "TransactionalID", "MemberID":
		case "Offset", "HighWatermark", "LastStableOffset", "LogStartOffset", "Leader", "NodeID":
			value.SetInt(-1)
		default:
			value.Set(blank.Elem().FieldByIndex(field.Index))
		}
	}
}

// retriableCode returns a transient error that Kafka's brokers send in responses of an API.
func retriableCode(key kmsg.Key) int16 {
	switch name := key.Name(); {
	case key == kmsg.Metadata:
		return kerr.LeaderNotAvailable.Code
	case key == kmsg.Fetch, key == kmsg.Produce, key == kmsg.ListOffsets, key == kmsg.OffsetForLeaderEpoch, key == kmsg.DeleteRecords:
		return kerr.NotLeaderForPartition.Code
	case strings.Contains(name, "Group"), strings.HasPrefix(name, "Offset"), key == kmsg.FindCoordinator, key == kmsg.InitProducerID:
		return kerr.CoordinatorLoadInProgress.Code
	}
	return kerr.RequestTimedOut.Code
}

// requested reports whether the request names the elements of the response's list at path.
func requested(req kmsg.Request, path string) bool {
	switch req.(type) {
	case *kmsg.FindCoordinatorRequest, *kmsg.CreateACLsRequest, *kmsg.AlterUserSCRAMCredentialsRequest,
		*kmsg.AlterClientQuotasRequest, *kmsg.DeleteTopicsRequest:
		return !strings.Contains(path, ".")
	case *kmsg.DeleteACLsRequest:
		return path == "Results"
	case *kmsg.DescribeUserSCRAMCredentialsRequest:
		path = strings.Replace(path, "Results", "Users", 1)
	case *kmsg.FetchRequest: // a fetch session names partitions in earlier requests
		return path == "Topics" || path == "Topics.Partitions"
	case *kmsg.ListPartitionReassignmentsRequest: // only partitions that are moving are returned
		return false
	}
	found := false
	walk(reflect.ValueOf(req).Elem(), "", func(at string, v reflect.Value) {
		for field, list := range v.Fields() {
			found = found || join(at, field.Name) == path && list.Kind() == reflect.Slice && list.Len() > 0
		}
	})
	return found
}
