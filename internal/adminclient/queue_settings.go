package adminclient

import (
	"context"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/properties"
)

// QueueSetting is a property of a share group.
type QueueSetting struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	Default bool   `json:"default"` // it is not set for the group
}

// QueueSettings returns the properties that concern a share group. Brokers also describe a group that does not exist.
func QueueSettings(ctx context.Context, client *kgo.Client, group string) (all []QueueSetting, err error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}}
	broker, err := liveBroker(ctx, client)
	if err != nil {
		return nil, err
	}
	resp, err := req.RequestWith(ctx, broker)
	if err != nil {
		return nil, err
	} else if len(resp.Resources) == 0 {
		return nil, ErrNoResult
	}
	r := &resp.Resources[0]
	for _, c := range r.Configs {
		if !strings.HasPrefix(c.Name, "consumer.") && !strings.HasPrefix(c.Name, "streams.") {
			all = append(all, QueueSetting{c.Name, wire.String(c.Value), c.Source != kmsg.ConfigSourceGroupConfig})
		}
	}
	return all, errortext.OfCode(r.ErrorCode, r.ErrorMessage)
}

// AlterQueue sets properties of a group, and resets those whose value is nil.
func AlterQueue(ctx context.Context, client *kgo.Client, group string, changes map[string]*string) error {
	resource := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for name, value := range changes {
		c := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name, Value: value}
		if value == nil {
			c.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		resource.Configs = append(resource.Configs, c)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, resource)
	broker, err := liveBroker(ctx, client)
	if err != nil {
		return err
	}
	resp, err := req.RequestWith(ctx, broker)
	if err != nil {
		return err
	} else if len(resp.Resources) == 0 {
		return ErrNoResult
	}
	return errortext.OfCode(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
}

// PauseQueue pauses or resumes a share group.
func PauseQueue(ctx context.Context, client *kgo.Client, group string, paused bool) error {
	return AlterQueue(ctx, client, group, map[string]*string{properties.SharePaused: new(strconv.FormatBool(paused))})
}
