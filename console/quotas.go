package console

import (
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient/accessadmin"
	"github.com/leatlog/leat/internal/base/bytesize"
)

// quotaLimit is one limit of a quota, for the form and the list.
type quotaLimit struct {
	Key, Label, Hint string
	Value            string // the form's value
	Shown            string // human-readable
}

// quotaLimits lists all supported limits.
var quotaLimits = []quotaLimit{
	{Key: access.ProducerBytes.String(), Label: "Produce / s", Hint: "10MiB"},
	{Key: access.ConsumerBytes.String(), Label: "Consume / s", Hint: "50MiB"},
	{Key: access.RequestTime.String(), Label: "Request time", Hint: "50%"},
	{Key: access.Mutations.String(), Label: "Partition changes / s", Hint: "10"},
	{Key: access.Connections.String(), Label: "Connections / s", Hint: "20"},
}

// quotaLine is a quota entity with its limits. The name * means the default entity.
type quotaLine struct {
	User, Client, Address string
	For                   string
	Limits                []quotaLimit // in the order of quotaLimits
}

func newQuotaLine(q *kadm.DescribedClientQuota) quotaLine {
	l := quotaLine{For: accessadmin.FormatEntity(q.Entity), Limits: slices.Clone(quotaLimits)}
	for _, c := range q.Entity {
		name := "*"
		if c.Name != nil {
			name = *c.Name
		}
		switch c.Type {
		case access.QuotaUser:
			l.User = name
		case access.QuotaClient:
			l.Client = name
		case access.QuotaIP:
			l.Address = name
		}
	}
	for i := range l.Limits {
		at := slices.IndexFunc(q.Values, func(v kadm.ClientQuotaValue) bool { return v.Key == l.Limits[i].Key })
		if at < 0 {
			continue
		}
		v := q.Values[at].Value
		l.Limits[i].Value = strconv.FormatFloat(v, 'f', -1, 64)
		switch l.Limits[i].Key {
		case access.ProducerBytes.String(), access.ConsumerBytes.String():
			l.Limits[i].Shown, l.Limits[i].Value = bytesize.Format(int64(v)), bytesize.Exact(int64(v))
		case access.RequestTime.String():
			l.Limits[i].Shown = l.Limits[i].Value + " %"
		default:
			l.Limits[i].Shown = l.Limits[i].Value
		}
	}
	return l
}

// quotaEntity returns the entity that a form names.
func quotaEntity(r *http.Request) (e kadm.ClientQuotaEntity, err error) {
	for _, part := range []struct{ field, kind string }{{"user", access.QuotaUser}, {"client", access.QuotaClient}, {"address", access.QuotaIP}} {
		switch name := trimmed(r, part.field); name {
		case "":
		case "*":
			e = append(e, kadm.ClientQuotaEntityComponent{Type: part.kind})
		default:
			e = append(e, kadm.ClientQuotaEntityComponent{Type: part.kind, Name: &name})
		}
	}
	if len(e) == 0 {
		return nil, invalid("user", "Enter a user, a client id or an address.")
	}
	return e, nil
}

// quotasData is the data of the quotas page.
type quotasData struct {
	Quotas []quotaLine
	Paging paging
	Change quotaLine // prefills the form
	Err    string
}

func (c *Console) quotas(ctx context.Context, client *kgo.Client, w http.ResponseWriter, r *http.Request) error {
	q := r.URL.Query()
	d := quotasData{Change: quotaLine{User: q.Get("user"), Client: q.Get("client"), Address: q.Get("address"), Limits: quotaLimits}}
	all, err := accessadmin.Quotas(ctx, client)
	d.Err, err = c.listError(err, access.OnCluster(kmsg.ACLOperationDescribeConfigs))
	if err != nil {
		return err
	}
	for i := range all {
		l := newQuotaLine(&all[i])
		if l.User == d.Change.User && l.Client == d.Change.Client && l.Address == d.Change.Address {
			d.Change = l
		}
		d.Quotas = append(d.Quotas, l)
	}
	d.Quotas, d.Paging = paginate(r, d.Quotas)
	notice := map[string]string{"set": "The quota was set.", "deleted": "The quota was deleted."}[q.Get("did")]
	return c.render(w, r, "quotas", http.StatusOK, page{Title: "Quotas", Section: "quotas", Data: &d, Done: notice})
}

func (c *Console) changeQuotas(ctx context.Context, client *kgo.Client, w http.ResponseWriter, r *http.Request) error {
	f := r.PostForm
	e, err := quotaEntity(r)
	if err != nil {
		return err
	}
	alter := access.OnCluster(kmsg.ACLOperationAlterConfigs)
	entity := accessadmin.FormatEntity(e)
	const unlimited = "a default quota applies, or else there is no limit"
	all, err := accessadmin.Quotas(ctx, client)
	if err != nil {
		return c.explainDenied(err, alter)
	}
	q := question{Back: "quotas"}
	for i := range all {
		if accessadmin.FormatEntity(all[i].Entity) == entity {
			q.Object = []any{newQuotaLine(&all[i])}
		}
	}
	if f.Get("action") == "delete" {
		q.Title, q.Button = "Delete the quota of "+entity+"?", "Delete the quota"
		q.Effects = []string{"Its limits will no longer throttle these clients: " + unlimited + "."}
		if !q.isAgreed(r) {
			return c.ask(w, r, "quotas", q)
		}
		if _, err := accessadmin.DeleteQuotas(ctx, client, e); err != nil {
			return changeError("Deleting the quota", c.explainDenied(err, alter), "")
		}
		return redirect(w, r, "quotas", "did", "deleted")
	}
	// Brokers reject a limit that does not apply to the entity, such as connections for a user,
	// even when it is being removed. Send only the limits that the form sets or that existed
	// before.
	had := strings.Fields(f.Get("had"))
	var ops []kadm.AlterClientQuotaOp
	effects := []string{"These limits take precedence over a more general quota. Clients that exceed one are throttled."}
	for _, l := range quotaLimits {
		text := strings.TrimSpace(f.Get(l.Key))
		if text == "" {
			if !slices.Contains(had, l.Key) {
				continue
			}
			text = "none"
		}
		op, err := accessadmin.QuotaOp(l.Key, text)
		if err != nil {
			return invalid(l.Key, "%s: %v.", l.Label, err)
		}
		if op.Remove {
			text = "removed; " + unlimited
		}
		ops, effects = append(ops, op), append(effects, l.Label+": "+text)
	}
	if len(ops) == 0 {
		return invalid(quotaLimits[0].Key, "Enter at least one limit.")
	}
	q.Title, q.Button, q.Effects = "Set the quota of "+entity+"?", "Set the quota", effects
	if !q.isAgreed(r) {
		return c.ask(w, r, "quotas", q)
	}
	if err := accessadmin.AlterQuotas(ctx, client, e, ops); err != nil {
		return changeError("Setting the quota", c.explainDenied(err, alter), "")
	}
	return redirect(w, r, "quotas", "did", "set")
}

// Had returns the keys of the limits that are set.
func (l quotaLine) Had() string {
	var keys []string
	for _, one := range l.Limits {
		if one.Value != "" {
			keys = append(keys, one.Key)
		}
	}
	return strings.Join(keys, " ")
}
