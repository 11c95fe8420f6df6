package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// clusterView is the best available metadata, and the set of unreachable brokers.
type clusterView struct {
	*kmsg.MetadataResponse
	unreachable map[int32]error
}

// viewCluster queries every broker, because a cluster without a quorum cannot fence dead nodes. It
// prefers the metadata of a broker that knows a controller, since the first broker may be isolated.
// It waits up to step for an election, and as long for each broker.
func viewCluster(ctx context.Context, client *kgo.Client, step time.Duration) (v clusterView, err error) {
	if v.MetadataResponse, err = askMetadata(ctx, client, true); err != nil {
		return v, err
	}
	for again, until := newPace(5), time.Now().Add(step); ; {
		if err := again.wait(ctx); err != nil {
			return v, err
		}
		controllers := make([]int32, len(v.Brokers))
		errs := eachBroker(ctx, step, len(v.Brokers), func(ctx context.Context, i int) error {
			m, err := askMetadata(ctx, client.Broker(int(v.Brokers[i].NodeID)), false)
			if err == nil {
				controllers[i] = m.ControllerID
			}
			return err
		})
		v.unreachable = make(map[int32]error)
		var informed *kgo.Broker
		for i, b := range v.Brokers {
			if errs[i] != nil {
				v.unreachable[b.NodeID] = errs[i]
			} else if controllers[i] >= 0 {
				informed = client.Broker(int(b.NodeID))
			}
		}
		switch {
		case informed != nil && v.ControllerID < 0:
			if v.MetadataResponse, err = askMetadata(ctx, informed, true); err != nil {
				return v, err
			}
		case informed == nil && len(v.unreachable) < len(errs):
			v.ControllerID = -1
		}
		// A broker that has just lost quorum reports the old controller until an election timeout.
		if v.ControllerID >= 0 && 2*len(v.unreachable) < len(errs) || time.Now().After(until) {
			return v, nil
		}
	}
}

// askMetadata requests all topics, or only the brokers and the controller. It bypasses kgo's cache.
func askMetadata(ctx context.Context, from kmsg.Requestor, topics bool) (*kmsg.MetadataResponse, error) {
	req := kmsg.NewPtrMetadataRequest()
	if !topics {
		req.Topics = []kmsg.MetadataRequestTopic{}
	}
	m, err := req.RequestWith(ctx, from)
	if err == nil {
		err = kerr.ErrorForCode(m.ErrorCode)
	}
	if err == nil && len(m.Brokers) == 0 {
		err = errNoBrokers
	}
	return m, err
}

// eachBroker calls ask for n brokers concurrently, and returns the error of each.
func eachBroker(ctx context.Context, timeout time.Duration, n int, ask func(ctx context.Context, i int) error) []error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() {
			if errs[i] = ask(ctx, i); errors.Is(errs[i], context.DeadlineExceeded) {
				errs[i] = fmt.Errorf("no response within %v", timeout)
			}
		})
	}
	wg.Wait()
	return errs
}
