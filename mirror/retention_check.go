package mirror

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
)

const (
	retentionCheckInterval = "log.retention.check.interval.ms"
	// checkIntervalAge is how long that config is cached.
	checkIntervalAge = time.Hour
	// The checkTime of a target whose interval is unknown. Kafka's default interval is five minutes.
	unknownCheckUsual, unknownCheckLeast = 24 * time.Hour, time.Hour
)

// checkTime is how long originals wait for the target's retention check. least applies on a full disk.
type checkTime struct{ usual, least time.Duration }

// checkInterval is the longest time between the retention checks of the target's leaders.
type checkInterval struct {
	longest time.Duration // 0 if it is unknown
	expires time.Time
}

// checkTime is zero unless the target does not report its clock. Only its retention check then shows whether the copies
// have expired on arrival.
func (c *copier) checkTime(ctx context.Context, r *route) checkTime {
	t, interval := r.target, &c.checkInterval
	if c.cfg.IgnoreTargetRetention || t.clock.isKnown() || t.keeps.fromAppend || t.keeps.millis >= r.source.keeps.millis {
		return checkTime{}
	}
	if !time.Now().Before(interval.expires) {
		longest, err := c.readCheckInterval(ctx)
		if err != nil && interval.expires.IsZero() {
			c.cfg.Logger.Warn("mirror: the target's retention check interval is unknown, so originals stay for up to a day", "err", errortext.Wrap(err, ""))
		}
		if err == nil || needsOperator(err) {
			*interval = checkInterval{longest, time.Now().Add(checkIntervalAge)}
		} else {
			interval.expires = time.Now().Add(pruneInterval)
		}
	}
	check := checkTime{unknownCheckUsual, unknownCheckLeast}
	if interval.longest > 0 {
		check = checkTime{2 * interval.longest, 2 * interval.longest}
	} else if t.keeps.bytes < unlimited { // the limit would have to hold the copies for a day
		check.usual = check.least
	}
	kept := time.Duration(t.keeps.millis) * time.Millisecond // the target promises no more
	return checkTime{min(check.usual, kept), min(check.least, kept)}
}

func (c *copier) readCheckInterval(ctx context.Context) (longest time.Duration, _ error) {
	var leaders []int32
	for _, r := range c.routes {
		if r.target != nil {
			leaders = append(leaders, r.target.leaders...)
		}
	}
	slices.Sort(leaders)
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, id := range slices.Compact(leaders) {
		if id >= 0 {
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeBroker,
				ResourceName: strconv.Itoa(int(id)), ConfigNames: []string{retentionCheckInterval}})
		}
	}
	resp, err := request[*kmsg.DescribeConfigsResponse](ctx, c.target.admin, req)
	if err != nil || len(resp.Resources) < max(len(req.Resources), 1) {
		return 0, cmp.Or(err, adminclient.ErrNoResult)
	}
	for _, broker := range resp.Resources {
		if err := kerr.ErrorForCode(broker.ErrorCode); err != nil {
			return 0, fmt.Errorf("broker %s: %w", broker.ResourceName, err)
		}
		var value string
		for _, config := range broker.Configs {
			if config.Name == retentionCheckInterval {
				value = wire.String(config.Value)
			}
		}
		ms, err := strconv.ParseUint(value, 10, 40)
		if err != nil {
			return 0, settingError(fmt.Sprintf("broker %s has %s=%q", broker.ResourceName, retentionCheckInterval, value))
		}
		longest = max(longest, time.Duration(ms)*time.Millisecond)
	}
	return longest, nil
}
