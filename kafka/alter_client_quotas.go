package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// alterClientQuotas changes the quotas of users, client IDs and IP addresses (KIP-546).
func alterClientQuotas(ctx context.Context, c *conn, req *kmsg.AlterClientQuotasRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterClientQuotasResponse()
	denied := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlterConfigs))
	times := make(map[access.QuotaEntity]int, len(req.Entries))
	entities, errs := make([]access.QuotaEntity, len(req.Entries)), make([]error, len(req.Entries))
	for i := range req.Entries {
		if entities[i], errs[i] = quotaEntity(&req.Entries[i]); errs[i] == nil {
			times[entities[i]]++
		}
	}
	for i := range req.Entries {
		r, e, err := &req.Entries[i], entities[i], errs[i]
		switch {
		case denied != nil:
			err = denied
		case err != nil:
		case times[e] == 0:
			continue // duplicate, already in the response
		case times[e] > 1:
			err, times[e] = errorf(InvalidRequest, "duplicate entity %s in request", e), 0
		default:
			err = c.alterQuotas(ctx, e, r.Ops, req.ValidateOnly)
		}
		o := kmsg.NewAlterClientQuotasResponseEntry()
		o.ErrorCode, o.ErrorMessage = c.describe(err)
		for _, part := range r.Entity {
			p := kmsg.NewAlterClientQuotasResponseEntryEntity()
			p.Type, p.Name = part.Type, part.Name
			o.Entity = append(o.Entity, p)
		}
		resp.Entries = append(resp.Entries, o)
	}
	return resp
}

func quotaEntity(r *kmsg.AlterClientQuotasRequestEntry) (e access.QuotaEntity, err error) {
	for _, part := range r.Entity {
		if err := e.Add(part.Type, part.Name); err != nil {
			return e, errorf(InvalidRequest, "%v", err)
		}
	}
	if err := e.Validate(); err != nil {
		return e, errorf(InvalidRequest, "%v", err)
	}
	return e, nil
}

func (c *conn) alterQuotas(ctx context.Context, e access.QuotaEntity, ops []kmsg.AlterClientQuotasRequestEntryOp, validateOnly bool) error {
	changes := make(map[access.QuotaKey]*float64, len(ops))
	for i := range ops {
		limit := &ops[i].Value
		if ops[i].Remove {
			limit = nil
		}
		k, err := e.ParseQuota(ops[i].Key, limit)
		if err != nil {
			return errorf(InvalidRequest, "%v", err)
		}
		if _, again := changes[k]; again {
			return errorf(InvalidRequest, "duplicate quota key %s for %s", k, e)
		}
		changes[k] = limit
	}
	if validateOnly {
		return nil
	}
	return c.server.backend.Book().AlterQuotas(ctx, e, changes)
}
