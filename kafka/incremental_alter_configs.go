package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// incrementalAlterConfigs changes properties of topics, groups and nodes (KIP-339).
func incrementalAlterConfigs(ctx context.Context, c *conn, req *kmsg.IncrementalAlterConfigsRequest) kmsg.Response {
	resp := kmsg.NewPtrIncrementalAlterConfigsResponse()
	names := make([]configResource, len(req.Resources))
	for i := range req.Resources {
		names[i] = configResource{req.Resources[i].ResourceType, req.Resources[i].ResourceName}
	}
	alter := func(i int) error { return c.changeConfigs(ctx, &req.Resources[i], req.ValidateOnly) }
	c.alterResources(names, alter, func(r configResource, code int16, text *string) {
		o := kmsg.NewIncrementalAlterConfigsResponseResource()
		o.ResourceType, o.ResourceName, o.ErrorCode, o.ErrorMessage = r.kind, r.name, code, text
		resp.Resources = append(resp.Resources, o)
	})
	return resp
}

func (c *conn) changeConfigs(ctx context.Context, r *kmsg.IncrementalAlterConfigsRequestResource, validateOnly bool) error {
	a := ConfigAlteration{ValidateOnly: validateOnly}
	for _, p := range r.Configs {
		if p.Op < kmsg.IncrementalAlterConfigOpSet || p.Op > kmsg.IncrementalAlterConfigOpSubtract {
			return errorf(InvalidRequest, "property %q: unknown operation %d", p.Name, p.Op)
		}
		change := ConfigChange{Name: p.Name, Op: ConfigOp(p.Op)}
		if change.Op != ConfigDelete {
			if p.Value == nil {
				return errorf(InvalidRequest, "property %q has a null value", p.Name)
			}
			change.Value = *p.Value
		}
		a.Changes = append(a.Changes, change)
	}
	return c.alterConfig(ctx, r.ResourceType, r.ResourceName, a)
}
