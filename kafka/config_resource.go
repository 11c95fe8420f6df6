package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/access"
)

// configResource names what has a config.
type configResource struct {
	kind kmsg.ConfigResourceType
	name string
}

// alterResources calls alter with the index of each of the resources that a request
// names, and answer with what comes of it. One that the request names several times is
// refused, once: which of its changes comes first is not said.
func (c *conn) alterResources(resources []configResource, alter func(i int) error, answer func(r configResource, code int16, text *string)) {
	times := make(map[configResource]int, len(resources))
	for _, r := range resources {
		times[r]++
	}
	for i, r := range resources {
		var err error
		switch n := times[r]; {
		case n == 0:
			continue // it was answered
		case n > 1:
			err = refuse(InvalidRequest, "the request names resource %q more than once", r.name)
			times[r] = 0
		default:
			err = alter(i)
		}
		code, text := c.describe(err)
		answer(r, code, text)
	}
}

// action is an operation on the configs of a resource, as rights know it: those of nodes are the
// cluster's.
func (r configResource) action(op kmsg.ACLOperation) access.Action {
	switch r.kind {
	case kmsg.ConfigResourceTypeTopic:
		return access.OnTopic(op, r.name)
	case kmsg.ConfigResourceTypeGroupConfig:
		return access.OnGroup(op, r.name)
	}
	return access.OnCluster(op)
}

// alterConfig makes the changes of one resource; both APIs that alter configs end here.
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
	case kmsg.ConfigResourceTypeTopic, kmsg.ConfigResourceTypeGroupConfig:
		return c.server.backend.AlterConfigs(ctx, kind, name, a)
	}
	return refuse(InvalidRequest, "only the configs of topics, groups and nodes can be altered, not of resources of type %d", kind)
}

// checkNames refuses two changes of one property: which comes first is not said.
func (a *ConfigAlteration) checkNames() error {
	seen := make(map[string]struct{}, len(a.Changes))
	for i := range a.Changes {
		if !first(seen, a.Changes[i].Name) {
			return refuse(InvalidRequest, "property %q is named twice", a.Changes[i].Name)
		}
	}
	return nil
}
