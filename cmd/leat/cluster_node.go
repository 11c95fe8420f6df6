package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/properties"
)

// nodeState is the drain state of a node.
type nodeState struct {
	draining bool
	shards   int    // shards with a replica on the node
	obstacle string // why the replicas cannot move
}

// errNoDrain is returned for brokers that do not support draining.
var errNoDrain = errors.New("the brokers do not support draining")

// nodeArgument validates that the only argument is a node id.
func nodeArgument(_ *cobra.Command, args []string) error {
	if len(args) != 1 {
		return usagef("accepts 1 arg, the node id, received %d", len(args))
	}
	if n, err := strconv.ParseInt(args[0], 10, 32); err != nil || n < 1 {
		return usagef("invalid node id %q; see \"leat cluster status\"", args[0])
	}
	return nil
}

// nodeID parses an argument that nodeArgument has validated.
func nodeID(arg string) int32 {
	n, _ := strconv.ParseInt(arg, 10, 32)
	return int32(n)
}

// completeNode completes a single argument with a broker id.
func (a *app) completeNode(cmd *cobra.Command, args []string, begun string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeNames(cmd, args, begun, func(ctx context.Context, adm *kadm.Client) (ids []string, err error) {
		brokers, err := adm.ListBrokers(ctx)
		for _, b := range brokers {
			ids = append(ids, strconv.Itoa(int(b.NodeID)))
		}
		return ids, err
	})
}

// askAny sends req, which any broker can serve or forward, to each broker in turn until one
// responds. Node last is tried last: kgo would route the request to the node that it concerns,
// which may be down.
func askAny(ctx context.Context, client *kgo.Client, last int32, req kmsg.Request) (kmsg.Response, error) {
	brokers, err := listBrokers(ctx, kadm.NewClient(client))
	if err != nil {
		return nil, err
	}
	ids := slices.DeleteFunc(slices.Clone(brokers), func(id int32) bool { return id == last })
	if len(ids) < len(brokers) {
		ids = append(ids, last)
	}
	var errs []error
	for _, id := range ids {
		resp, err := client.Broker(int(id)).Request(ctx, req)
		if err == nil {
			return resp, nil
		}
		if errs = append(errs, fmt.Errorf("broker %d: %w", id, err)); ctx.Err() != nil {
			break
		}
	}
	return nil, errors.Join(errs...)
}

// setNodePropertyRequest returns a request that sets a boolean property of a node.
func setNodePropertyRequest(node int32, property string, on bool) kmsg.Request {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(node))
	p := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	p.Name, p.Op, p.Value = property, kmsg.IncrementalAlterConfigOpSet, kmsg.StringPtr(strconv.FormatBool(on))
	r.Configs = append(r.Configs, p)
	req.Resources = append(req.Resources, r)
	return req
}

// setNodePropertyError returns the error in the response to a setNodePropertyRequest.
func setNodePropertyError(node int32, resp kmsg.Response) error {
	for _, o := range resp.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		return annotate(kerr.ErrorForCode(o.ErrorCode), text(o.ErrorMessage), "node %d", node)
	}
	return fmt.Errorf("node %d: %w", node, admin.ErrNoResult)
}

// nodeProperties describes leat-specific properties of nodes. The map holds the reported properties
// by node; the error covers the nodes that are missing from it.
func nodeProperties(ctx context.Context, client *kgo.Client, names []string, ids ...int32) (map[int32]map[string]string, error) {
	if len(ids) == 0 {
		return nil, nil
	}
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, id := range ids {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id))
		r.ConfigNames = names
		req.Resources = append(req.Resources, r)
	}
	resp, err := askAny(ctx, client, ids[0], req)
	if err != nil {
		return nil, err
	}
	var untold []error
	told := make(map[int32]map[string]string)
	for _, r := range resp.(*kmsg.DescribeConfigsResponse).Resources {
		id, err := strconv.ParseInt(r.ResourceName, 10, 32)
		if err == nil {
			err = annotate(kerr.ErrorForCode(r.ErrorCode), text(r.ErrorMessage), "node %s", r.ResourceName)
		}
		if err != nil {
			untold = append(untold, err)
			continue
		}
		values := make(map[string]string)
		for _, p := range r.Configs {
			if slices.Contains(names, p.Name) {
				values[p.Name] = text(p.Value)
			}
		}
		told[int32(id)] = values
	}
	return told, errors.Join(untold...)
}

// nodeStates returns the drain states of nodes. The error covers the nodes that are missing from
// the map, and is errNoDrain if the brokers do not support draining.
func nodeStates(ctx context.Context, client *kgo.Client, ids ...int32) (map[int32]nodeState, error) {
	told, err := nodeProperties(ctx, client, []string{properties.Draining, properties.NodeShards, properties.DrainObstacle}, ids...)
	untold := []error{err}
	states := make(map[int32]nodeState)
	for id, values := range told {
		s, err := stateOf(values)
		if err != nil {
			untold = append(untold, err)
			continue
		}
		states[id] = s
	}
	return states, errors.Join(untold...)
}

func stateOf(values map[string]string) (s nodeState, err error) {
	if len(values) < 3 {
		return s, hintf(errNoDrain, "only a leat cluster can drain nodes; \"leat cluster reassign\" moves partitions on any Kafka cluster")
	}
	if s.draining, err = strconv.ParseBool(values[properties.Draining]); err != nil {
		return s, fmt.Errorf("%s: %w", properties.Draining, err)
	}
	if s.shards, err = strconv.Atoi(values[properties.NodeShards]); err != nil {
		return s, fmt.Errorf("%s: %w", properties.NodeShards, err)
	}
	s.obstacle = values[properties.DrainObstacle]
	return s, nil
}

// nodeStateOf returns the drain state of one node.
func (a *app) nodeStateOf(ctx context.Context, client *kgo.Client, node int32) (nodeState, error) {
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	states, err := nodeStates(ctx, client, node)
	s, ok := states[node]
	if !ok && err == nil {
		err = fmt.Errorf("node %d: %w", node, admin.ErrNoResult)
	}
	return s, err
}

// text returns *s, or "" if s is nil.
func text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}
