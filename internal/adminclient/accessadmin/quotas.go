package accessadmin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// FormatEntity describes a quota entity in words, the client before the user.
func FormatEntity(q kadm.ClientQuotaEntity) string {
	words := make([]string, len(q))
	for i, c := range q {
		kind := strings.TrimSuffix(c.Type, "-id")
		if kind == "ip" {
			kind = "address"
		}
		words[i] = "any " + kind
		if c.Name != nil {
			words[i] = kind + " " + strconv.Quote(*c.Name)
		}
		if kind == "client" {
			words[0], words[i] = words[i], words[0]
		}
	}
	return strings.Join(words, " of ")
}

// Quotas returns all quotas, sorted by entity.
func Quotas(ctx context.Context, c *kgo.Client) (kadm.DescribedClientQuotas, error) {
	all, err := kadm.NewClient(c).DescribeClientQuotas(ctx, false, nil)
	slices.SortFunc(all, func(a, b kadm.DescribedClientQuota) int {
		return strings.Compare(FormatEntity(a.Entity), FormatEntity(b.Entity))
	})
	return all, err
}

// QuotaOp parses a quota value: a size for byte rates, otherwise a number. "none" removes the
// quota.
func QuotaOp(key, text string) (kadm.AlterClientQuotaOp, error) {
	if text == "none" {
		return kadm.AlterClientQuotaOp{Key: key, Remove: true}, nil
	}
	if strings.HasSuffix(key, "byte_rate") {
		n, err := bytesize.Parse(text)
		return kadm.AlterClientQuotaOp{Key: key, Value: float64(n)}, err
	}
	v, err := strconv.ParseFloat(strings.TrimSuffix(text, "%"), 64)
	if err != nil {
		return kadm.AlterClientQuotaOp{}, fmt.Errorf("%q is not a number", text)
	}
	return kadm.AlterClientQuotaOp{Key: key, Value: v}, nil
}

// AlterQuotas changes the quotas of a user, a client or an address.
func AlterQuotas(ctx context.Context, c *kgo.Client, e kadm.ClientQuotaEntity, ops []kadm.AlterClientQuotaOp) error {
	results, err := kadm.NewClient(c).AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{Entity: e, Ops: ops}})
	if err == nil && len(results) == 0 {
		err = fmt.Errorf("quotas of %s: %w", FormatEntity(e), adminclient.ErrNoResult)
	}
	errs := []error{err}
	for _, r := range results {
		if r.Err != nil {
			errs = append(errs, fmt.Errorf("quotas of %s: %w", FormatEntity(r.Entity), errortext.Wrap(r.Err, r.ErrMessage)))
		}
	}
	return errors.Join(errs...)
}

// DeleteQuotas deletes all quotas of e, and reports whether there were any.
func DeleteQuotas(ctx context.Context, c *kgo.Client, e kadm.ClientQuotaEntity) (bool, error) {
	var match []kadm.DescribeClientQuotaComponent
	for _, c := range e {
		d := kadm.DescribeClientQuotaComponent{Type: c.Type, MatchName: c.Name}
		if c.Name == nil {
			d.MatchType = 1 // match the default entity
		}
		match = append(match, d)
	}
	found, err := kadm.NewClient(c).DescribeClientQuotas(ctx, true, match)
	if err != nil || len(found) == 0 {
		return false, err
	}
	var ops []kadm.AlterClientQuotaOp
	for _, v := range found[0].Values {
		ops = append(ops, kadm.AlterClientQuotaOp{Key: v.Key, Remove: true})
	}
	return true, AlterQuotas(ctx, c, e, ops)
}
