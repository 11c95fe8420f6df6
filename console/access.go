package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// accessAPIs records which access control APIs the brokers support.
type accessAPIs struct{ Users, Rights, Quotas bool }

// First returns the page that the Access menu item links to, or "" if there is none.
func (a accessAPIs) First() string {
	switch {
	case a.Users:
		return "users"
	case a.Rights:
		return "rights"
	case a.Quotas:
		return "quotas"
	}
	return ""
}

// askAccessAPIs queries the brokers' API versions. It returns nil if no broker responds.
func askAccessAPIs(ctx context.Context, client *kgo.Client) *accessAPIs {
	all, err := kadm.NewClient(client).ApiVersions(ctx)
	if err != nil {
		return nil // retried on the next page load
	}
	var a *accessAPIs // nil until a broker has responded
	for _, b := range all {
		if b.Err != nil {
			continue
		}
		a = cmp.Or(a, new(accessAPIs))
		serves := func(key kmsg.Key) bool {
			_, ok := b.KeyMaxVersion(key.Int16())
			return ok
		}
		a.Users = a.Users || serves(kmsg.DescribeUserSCRAMCredentials)
		a.Rights = a.Rights || serves(kmsg.DescribeACLs)
		a.Quotas = a.Quotas || serves(kmsg.DescribeClientQuotas)
	}
	return a
}

// isDenied reports whether err is an authorization failure.
func isDenied(err error) bool {
	return errors.Is(err, kerr.TopicAuthorizationFailed) || errors.Is(err, kerr.GroupAuthorizationFailed) ||
		errors.Is(err, kerr.ClusterAuthorizationFailed) || errors.Is(err, kerr.TransactionalIDAuthorizationFailed)
}

// explainDenied turns an authorization failure into a pageError that names the missing ACL. It
// returns other errors unchanged.
func (c *Console) explainDenied(err error, a access.Action) error {
	if !isDenied(err) {
		return err
	}
	who, name := c.user, c.user
	if who == "" {
		who, name = "This console", "USER"
	}
	on := access.Resource{Type: a.Type, Pattern: kmsg.ACLResourcePatternTypeLiteral, Name: a.Name}
	op := access.OperationText(a.Operation)
	p := &pageError{status: http.StatusForbidden, text: fmt.Sprintf("%s is not authorized to %s %s.", who, op, on), todo: "An administrator can add the missing ACL:", err: err}
	if strings.HasPrefix(name, access.Principal("")) { // the command strips the prefix once
		name = access.Principal(name)
	}
	if name != access.AnyUser && a.Name != access.AnyName { // the command would read a wildcard
		p.command = shellCommand("leat acl allow", []string{name, op, on.String()})
	}
	return p
}

// listError turns a broker's error about a list into a message, for a page that has more to show.
// Authentication failures, and errors that are not from a broker, are returned as errors.
func (c *Console) listError(err error, a access.Action) (string, error) {
	err = c.explainDenied(err, a)
	var rejected *kerr.Error
	if err != nil && (!errors.As(err, &rejected) || errors.Is(err, kerr.SaslAuthenticationFailed)) {
		return "", err
	}
	return errorSentence(err), nil
}

// errorSentence formats err for display inside a page.
func errorSentence(err error) string {
	if err == nil {
		return ""
	}
	var p *pageError
	switch {
	case errors.As(err, &p) && p.command != "":
		return p.text + " " + p.todo + " " + p.command
	case errors.Is(err, kerr.SecurityDisabled):
		return "These brokers have no authorizer: every client has full access."
	}
	return "The list is unknown: " + errortext.Reword(err.Error())
}
