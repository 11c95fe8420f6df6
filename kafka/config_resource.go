package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
)

// configResource identifies a resource that has a config.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

// alterResources calls alter with the index of each resource in a request, and respond with the
// result. A duplicated resource is rejected, once, because the order of its changes is undefined.
func (c *conn) alterResources(resources []configResource, alter func(i int) error, respond func(r configResource, code int16, text *string)) {
	times := make(map[configResource]int, len(resources))
	for _, r := range resources {
		times[r]++
	}
	for i, r := range resources {
		var err error
		switch n := times[r]; {
		case n == 0:
			continue // duplicate, already in the response
		case n > 1:
			err = errorf(InvalidRequest, "duplicate resource %q in request", r.name)
			times[r] = 0
		default:
			err = alter(i)
		}
		code, text := c.describe(err)
		respond(r, code, text)
	}
}

// action returns the ACL action for an operation on the resource's config. Node configs are
// authorized against the cluster.
func (r configResource) action(op kmsg.ACLOperation) access.Action {
	switch r.kind {
	case kmsg.ConfigResourceTypeTopic:
		return access.OnTopic(op, r.name)
	case kmsg.ConfigResourceTypeGroupConfig:
		return access.OnGroup(op, r.name)
	}
	return access.OnCluster(op)
}

// alterConfig applies the changes to one resource, for AlterConfigs and IncrementalAlterConfigs.
func (c *conn) alterConfig(ctx context.Context, kind kmsg.ConfigResourceType, name string, a ConfigAlteration) error {
	if err := c.authorize(ctx, configResource{kind, name}.action(kmsg.ACLOperationAlterConfigs)); err != nil {
		return err
	}
	if err := a.checkNames(); err != nil {
		return err
	}
	switch kind {
	case kmsg.ConfigResourceTypeBroker:
		return c.alterNode(ctx, name, a)
	case kmsg.ConfigResourceTypeGroupConfig:
		if err := c.authorizeQueueConfig(ctx, name, a.Changes); err != nil {
			return err
		}
		fallthrough
	case kmsg.ConfigResourceTypeTopic:
		return c.server.backend.AlterConfigs(ctx, kind, name, a)
	}
	return errorf(InvalidRequest, "unsupported resource type %d: only topic, group and node configs can be altered", kind)
}

// checkNames rejects two changes to the same property, because their order is undefined.
func (a *ConfigAlteration) checkNames() error {
	seen := make(map[string]struct{}, len(a.Changes))
	for i := range a.Changes {
		if !first(seen, a.Changes[i].Name) {
			return errorf(InvalidRequest, "duplicate property %q", a.Changes[i].Name)
		}
	}
	return nil
}
