package kafka

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// parsePermission parses a permission such as "read on topic:t" into an ACL for all users.
func parsePermission(t testing.TB, text string) access.Rule {
	op, resource, _ := strings.Cut(text, " on ")
	r := access.Rule{User: access.AnyUser, Host: access.AnyHost}
	var err error
	r.Operation, err = access.ParseOperation(op)
	require.NoError(t, err)
	r.Resource, err = access.ParseResource(resource)
	require.NoError(t, err)
	return r
}

// allowEach builds a Policy.Allow from a per-action predicate.
func allowEach(allow func(a access.Action) bool) func(context.Context, access.Identity, string, []access.Action) []bool {
	return func(_ context.Context, _ access.Identity, _ string, actions []access.Action) []bool {
		all := make([]bool, len(actions))
		for i, a := range actions {
			all[i] = allow(a)
		}
		return all
	}
}

// guarded is a request and the permissions that it requires.
type guarded struct {
	name string // distinguishes several cases of one API
	req  func(n *guardedNode) kmsg.Request
	// with lists permissions that are required in addition.
	with string
	// Any one of permissions suffices, together with those in with. If empty,
	// none is needed.
	permissions string
	// code is the error code without permission. None means that unauthorized resources are
	// filtered out.
	code kafkatype.Code
}

// enough reports whether a permission suffices, together with those in with.
func (g *guarded) enough(right string) bool {
	return g.permissions == "" || slices.Contains(strings.Split(g.permissions, ", "), right)
}

// wrong describes how the response to a client with a permission, plus those in with, differs from
// the expectation. It returns "" if it matches.
func (g *guarded) wrong(t testing.TB, right string, resp kmsg.Response) string {
	codes := authzErrorCodes(resp)
	first, _, _ := strings.Cut(g.permissions, ", ")
	switch {
	case g.enough(right) && len(codes) > 0:
		return fmt.Sprintf("is refused: %v", codes)
	case g.enough(right) && g.code == kafkatype.None && g.permissions != "" && !reveals(t, resp, first):
		return "is not told"
	case g.enough(right):
	case g.code == kafkatype.None && (len(codes) > 0 || reveals(t, resp, first)):
		return fmt.Sprintf("is told, or refused: %v", codes)
	case g.code != kafkatype.None && (len(codes) == 0 || slices.ContainsFunc(codes, func(c kafkatype.Code) bool { return c != g.code })):
		return fmt.Sprintf("gets %v, want %d", codes, g.code)
	}
	return ""
}

// authzErrorCodes returns the authorization error codes in a response.
func authzErrorCodes(resp kmsg.Response) (codes []kafkatype.Code) {
	var look func(v reflect.Value)
	look = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.Struct:
			for i := range v.NumField() {
				if code := v.Field(i); v.Type().Field(i).Name == "ErrorCode" && slices.Contains([]kafkatype.Code{29, 30, 31, 53}, kafkatype.Code(code.Int())) {
					codes = append(codes, kafkatype.Code(code.Int()))
				}
				look(v.Field(i))
			}
		case reflect.Slice:
			for i := range v.Len() {
				look(v.Index(i))
			}
		}
	}
	look(reflect.ValueOf(resp).Elem())
	return codes
}

// reveals reports whether a response contains a permission's resource: topic t or group g.
func reveals(t testing.TB, resp kmsg.Response, right string) bool {
	text, err := json.Marshal(resp)
	require.NoError(t, err)
	name := right[strings.LastIndex(right, ":")+1:]
	return bytes.Contains(text, []byte(`"`+name+`"`))
}

// allPermissions returns "" (no permission), followed by every permission on the resources in
// guardedAPIs.
func allPermissions() []string {
	permissions := []string{""}
	for op := kmsg.ACLOperationRead; op <= kmsg.ACLOperationIdempotentWrite; op++ {
		for _, resource := range []string{"topic:t", "topic:new", "group:g", "transactional-id:x", "cluster"} {
			permissions = append(permissions, access.OperationText(op)+" on "+resource)
		}
	}
	return permissions
}

// Each API requires exactly the permissions listed in Kafka's documentation. The test sends each
// request with every single permission. An unauthorized client learns nothing and changes nothing.
func TestAuthorizationOfEachAPI(t *testing.T) {
	var now atomic.Pointer[access.Rules]
	program := newGuarded(t, &access.Policy{Allow: func(_ context.Context, who access.Identity, host string, actions []access.Action) (all []bool) {
		for _, a := range actions {
			all = append(all, now.Load().Decide(who.User, host, a).Allowed)
		}
		return all
	}})
	stored := newGuarded(t, &access.Policy{})
	clients := map[*guardedNode]*testClient{program: program.dial(t), stored: stored.dial(t)}
	for i := range apis() {
		key := apis()[i].Key
		cases, ok := guardedAPIs[key]
		require.True(t, ok, "guardedAPIs lacks %s: which permissions does it require?", key.Name())
		for _, one := range cases {
			about := key.Name() + " " + one.name
			var with []access.Rule
			if one.with != "" {
				for _, right := range strings.Split(one.with, ", ") {
					with = append(with, parsePermission(t, right))
				}
			}
			for _, right := range allPermissions() {
				list := slices.Clone(with)
				if right != "" {
					list = append(list, parsePermission(t, right))
				}
				now.Store(access.NewRules(list))
				stored.storeRules(t, list)
				for n, c := range clients {
					if n == program && key == kmsg.InitProducerID && right == "write on topic:new" {
						continue // the callback is only asked about existing topics
					}
					req := one.req(n)
					req.SetVersion(max(req.GetVersion(), apis()[i].Min))
					resp, done := c.RoundTrip(req), n.did()
					require.Empty(t, one.wrong(t, right, resp), "%s with %q: %+v", about, right, resp)
					if !one.enough(right) && one.code != kafkatype.None {
						require.Empty(t, done, "%s with %q", about, right)
					}
				}
			}
		}
	}
}

// A client without Describe on a topic cannot learn whether it exists.
func TestAuthorizationHidesTopicExistence(t *testing.T) {
	n := newGuarded(t, &access.Policy{Rules: access.NewRules(nil)})
	c := n.dial(t)
	missing := &guardedNode{fakeNode: n.fakeNode, topic: &fakeTopic{name: "missing", id: n.topic.id}}
	for key, cases := range guardedAPIs {
		for _, one := range cases {
			req := one.req(n)
			req.SetVersion(max(req.GetVersion(), findAPI(int16(key)).Min))
			text, err := json.Marshal(req)
			require.NoError(t, err)
			if one.code != kafkatype.TopicAuthorizationFailed || !bytes.Contains(text, []byte(`"t"`)) {
				continue
			}
			other := one.req(missing)
			other.SetVersion(req.GetVersion())
			require.NoError(t, json.Unmarshal(bytes.ReplaceAll(text, []byte(`"t"`), []byte(`"missing"`)), other))
			there, err := json.Marshal(c.RoundTrip(req))
			require.NoError(t, err)
			not, err := json.Marshal(c.RoundTrip(other))
			require.NoError(t, err)
			clean := strings.NewReplacer(`"missing"`, `"t"`, "topic:missing", "topic:t")
			require.Equal(t, string(there), clean.Replace(string(not)), key.Name())
		}
	}
}
