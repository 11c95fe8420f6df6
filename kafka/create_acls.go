package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// createACLs stores ACLs. Creating an existing ACL is a no-op.
func createACLs(ctx context.Context, c *conn, req *kmsg.CreateACLsRequest) kmsg.Response {
	resp := kmsg.NewPtrCreateACLsResponse()
	errs := make([]error, len(req.Creations))
	refused := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter))
	if refused == nil {
		refused = c.checkACLsMutable(&req.UnknownTags)
	}
	var rules []access.Rule
	var of []int // request index of each element of rules
	for i := range req.Creations {
		r, err := ruleOf(&req.Creations[i])
		if refused != nil {
			err = refused
		}
		if errs[i] = err; err == nil {
			rules, of = append(rules, r), append(of, i)
		}
	}
	if len(rules) > 0 {
		var doubt error // why the first suspicious stored ACL is probably a mistake
		for j, err := range c.server.backend.Book().AddRules(ctx, rules) {
			errs[of[j]] = ruleError(err)
			if err == nil && doubt == nil {
				doubt = rules[j].Validate()
			}
		}
		if doubt != nil {
			c.server.opts.Logger.Warn("kafka: stored an ACL that may never match a client", "user", clip(c.currentIdentity().User), "reason", doubt)
		}
	}
	for _, err := range errs {
		o := kmsg.NewCreateACLsResponseResult()
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		resp.Results = append(resp.Results, o)
	}
	return resp
}
