package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// alterConfigs replaces the whole config of topics, groups and nodes. Properties that the request
// omits revert to their inherited values. Current tools use IncrementalAlterConfigs instead.
func alterConfigs(ctx context.Context, c *conn, req *kmsg.AlterConfigsRequest) kmsg.Response {
	resp := kmsg.NewPtrAlterConfigsResponse()
	names := make([]configResource, len(req.Resources))
	for i := range req.Resources {
		names[i] = configResource{req.Resources[i].ResourceType, req.Resources[i].ResourceName}
	}
	alter := func(i int) error { return c.replaceConfigs(ctx, &req.Resources[i], req.ValidateOnly) }
	c.alterResources(names, alter, func(r configResource, code int16, text *string) {
		o := kmsg.NewAlterConfigsResponseResource()
		o.ResourceType, o.ResourceName, o.ErrorCode, o.ErrorMessage = r.kind, r.name, code, text
		resp.Resources = append(resp.Resources, o)
	})
	return resp
}

func (c *conn) replaceConfigs(ctx context.Context, r *kmsg.AlterConfigsRequestResource, validateOnly bool) error {
	a := ConfigAlteration{Replace: true, ValidateOnly: validateOnly}
	for _, p := range r.Configs {
		if p.Value == nil {
			return errorf(InvalidRequest, "property %q has a null value", p.Name)
		}
		a.Changes = append(a.Changes, ConfigChange{Name: p.Name, Op: ConfigSet, Value: *p.Value})
	}
	return c.alterConfig(ctx, r.ResourceType, r.ResourceName, a)
}
