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
	denied := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlter))
	if denied == nil {
		denied = c.checkACLsMutable(&req.UnknownTags)
	}
	var rules []access.Rule
	var of []int // request index of each element of rules
	for i := range req.Creations {
		r, err := ruleOf(&req.Creations[i])
		if denied != nil {
			err = denied
		}
		if errs[i] = err; err == nil {
			rules, of = append(rules, r), append(of, i)
		}
	}
	if len(rules) > 0 {
		var suspicion error // why the first suspicious stored ACL is probably a mistake
		for j, err := range c.server.backend.Book().AddRules(ctx, rules) {
			errs[of[j]] = ruleError(err)
			if err == nil && suspicion == nil {
				suspicion = rules[j].Validate()
			}
		}
		if suspicion != nil {
			c.server.opts.Logger.Warn("kafka: stored an ACL that may never match a client", "user", clip(c.currentIdentity().User), "reason", suspicion)
		}
	}
	for _, err := range errs {
		o := kmsg.NewCreateACLsResponseResult()
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		resp.Results = append(resp.Results, o)
	}
	return resp
}
