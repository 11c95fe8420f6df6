package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// describeClientQuotas returns the quotas of the entities that match a filter (KIP-546).
func describeClientQuotas(ctx context.Context, c *conn, req *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	resp := kmsg.NewPtrDescribeClientQuotasResponse()
	var filter quotaFilter
	err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationDescribeConfigs))
	if err == nil {
		filter, err = newQuotaFilter(req)
	}
	if resp.ErrorCode, resp.ErrorMessage = c.describe(err); err != nil {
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
			if part.Type = kind; !n.Default {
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
			return f, errorf(InvalidRequest, "exact-match filter on %s has no name", part.EntityType)
		case part.MatchType != kmsg.QuotasMatchTypeExact && name != nil:
			return f, errorf(InvalidRequest, "filter on %s has the name %q, but only an exact match takes a name", part.EntityType, *name)
		case part.MatchType == kmsg.QuotasMatchTypeAny:
			f.some[part.EntityType] = true
		case part.MatchType == kmsg.QuotasMatchTypeExact, part.MatchType == kmsg.QuotasMatchTypeDefault:
			err = f.parts.Add(part.EntityType, name)
		default:
			return f, errorf(InvalidRequest, "unknown match type %d", part.MatchType)
		}
		if err == nil {
			err = seen.Add(part.EntityType, name)
		}
		if err != nil {
			return f, errorf(InvalidRequest, "%v", err)
		}
	}
	if len(req.Components) > 0 {
		if err := seen.Validate(); err != nil {
			return f, errorf(InvalidRequest, "%v", err)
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
