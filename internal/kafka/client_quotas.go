package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base/fanout"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// describeClientQuotas returns the quotas of the entities that match a filter (KIP-546).
func describeClientQuotas(ctx context.Context, c *conn, req *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeClientQuotasResponse()
	var filter quotaFilter
	err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribeConfigs))
	if err == nil {
		filter, err = newQuotaFilter(req)
	}
	resp.ErrorCode, resp.ErrorMessage = c.describe(err)
	if err != nil {
		return resp
	}
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{} // null only on error
	for e, limits := range c.server.backend.Book().Quotas().All {
		if !filter.fits(e) {
			continue
		}
		o := kmsg.NewDescribeClientQuotasResponseEntry()
		for kind, n := range e.Parts {
			part := kmsg.NewDescribeClientQuotasResponseEntryEntity()
			part.Type = kind
			if !n.Default {
				part.Name = &n.Name
			}
			o.Entity = append(o.Entity, part)
		}
		for k, limit := range limits.Sorted {
			v := kmsg.NewDescribeClientQuotasResponseEntryValue()
			v.Key, v.Value = k.String(), limit
			o.Values = append(o.Values, v)
		}
		resp.Entries = append(resp.Entries, o)
	}
	return resp
}

// quotaFilter selects quota entities.
type quotaFilter struct {
	parts  access.QuotaEntity // components that must match exactly
	some   map[string]bool    // entity types that match any name or the default
	strict bool               // exclude entities with other components
}

func newQuotaFilter(req *kmsg.DescribeClientQuotasRequest) (f quotaFilter, err error) {
	f.strict, f.some = req.Strict, make(map[string]bool)
	var seen access.QuotaEntity // detects unknown types, duplicate types and invalid combinations
	for i := range req.Components {
		part := &req.Components[i]
		name := part.Match
		switch {
		case part.MatchType == kmsg.QuotasMatchTypeExact && name == nil:
			return f, kafkatype.Errorf(kafkatype.InvalidRequest, "exact-match filter on %s has no name", part.EntityType)
		case part.MatchType != kmsg.QuotasMatchTypeExact && name != nil:
			return f, kafkatype.Errorf(kafkatype.InvalidRequest, "filter on %s has the name %q, but only an exact match takes a name", part.EntityType, *name)
		case part.MatchType == kmsg.QuotasMatchTypeAny:
			f.some[part.EntityType] = true
		case part.MatchType == kmsg.QuotasMatchTypeExact, part.MatchType == kmsg.QuotasMatchTypeDefault:
			err = f.parts.Add(part.EntityType, name)
		default:
			return f, kafkatype.Errorf(kafkatype.InvalidRequest, "unknown match type %d", part.MatchType)
		}
		if err == nil {
			err = seen.Add(part.EntityType, name)
		}
		if err != nil {
			return f, kafkatype.Errorf(kafkatype.InvalidRequest, "%v", err)
		}
	}
	if len(req.Components) > 0 {
		if err := seen.Validate(); err != nil {
			return f, kafkatype.Errorf(kafkatype.InvalidRequest, "%v", err)
		}
	}
	return f, nil
}

func (f *quotaFilter) fits(e access.QuotaEntity) bool {
	has := 0
	for kind, n := range e.Parts {
		if want := *f.parts.Part(kind); want != (access.QuotaName{}) && want != n {
			return false
		} else if want == n || f.some[kind] {
			has++
		} else if f.strict {
			return false
		}
	}
	wanted := len(f.some)
	for range f.parts.Parts {
		wanted++
	}
	return has == wanted
}

// alterClientQuotas changes the quotas of users, client IDs and IP addresses (KIP-546).
func alterClientQuotas(ctx context.Context, c *conn, req *kmsg.AlterClientQuotasRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterClientQuotasResponse()
	denied := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationAlterConfigs))
	times := make(map[access.QuotaEntity]int, len(req.Entries))
	entities, errs := make([]access.QuotaEntity, len(req.Entries)), make([]error, len(req.Entries))
	for i := range req.Entries {
		entities[i], errs[i] = quotaEntity(&req.Entries[i])
		if errs[i] == nil {
			times[entities[i]]++
		}
	}
	var batch fanout.Batch
	for i := range req.Entries {
		r, e, err := &req.Entries[i], entities[i], errs[i]
		switch {
		case denied != nil:
			err = denied
		case err != nil:
		case times[e] == 0:
			continue // duplicate, already in the response
		case times[e] > 1:
			err, times[e] = kafkatype.Errorf(kafkatype.InvalidRequest, "duplicate entity %s in request", e), 0
		}
		batch.Add(e, func() (fanout.Step, error) {
			if err != nil {
				return nil, err
			}
			return c.alterQuotas(ctx, e, r.Ops, req.ValidateOnly)
		}, func(err error) {
			o := kmsg.NewAlterClientQuotasResponseEntry()
			o.ErrorCode, o.ErrorMessage = c.describe(err)
			for _, part := range r.Entity {
				p := kmsg.NewAlterClientQuotasResponseEntryEntity()
				p.Type, p.Name = part.Type, part.Name
				o.Entity = append(o.Entity, p)
			}
			resp.Entries = append(resp.Entries, o)
		})
	}
	batch.Flush()
	return resp
}

func quotaEntity(r *kmsg.AlterClientQuotasRequestEntry) (e access.QuotaEntity, err error) {
	for _, part := range r.Entity {
		if err := e.Add(part.Type, part.Name); err != nil {
			return e, kafkatype.Errorf(kafkatype.InvalidRequest, "%v", err)
		}
	}
	if err := e.Validate(); err != nil {
		return e, kafkatype.Errorf(kafkatype.InvalidRequest, "%v", err)
	}
	return e, nil
}

func (c *conn) alterQuotas(ctx context.Context, e access.QuotaEntity, ops []kmsg.AlterClientQuotasRequestEntryOp, validateOnly bool) (fanout.Step, error) {
	changes := make(map[access.QuotaKey]*float64, len(ops))
	for i := range ops {
		limit := &ops[i].Value
		if ops[i].Remove {
			limit = nil
		}
		k, err := e.ParseQuota(ops[i].Key, limit)
		if err != nil {
			return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "%v", err)
		}
		if _, again := changes[k]; again {
			return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "duplicate quota key %s for %s", k, e)
		}
		changes[k] = limit
	}
	if validateOnly {
		return nil, nil
	}
	return func() error { return c.server.backend.Book().AlterQuotas(ctx, e, changes) }, nil
}
