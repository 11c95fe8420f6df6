package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
)

// changeSetting sets or resets a config of a topic. It always asks first, so that no list of dangerous configs can miss one.
func (c *Console) changeSetting(ctx context.Context, w http.ResponseWriter, r *http.Request, s *snapshot, t *topic) error {
	client, err := c.connect()
	if err != nil {
		return err
	}
	name := strings.TrimSpace(r.PostForm.Get("setting"))
	change, did := kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: new(exactValue(name, r.PostForm.Get("value")))}, "set"
	if r.PostForm.Get("action") == "inherit" {
		change.Op, change.Value, did = kadm.DeleteConfig, nil, "inherited"
	}
	send := func(alter func(context.Context, []kadm.AlterConfig, ...string) (kadm.AlterConfigsResponses, error)) error {
		results, err := alter(ctx, []kadm.AlterConfig{change}, t.Name)
		may := access.OnTopic(kmsg.ACLOperationAlterConfigs, t.Name)
		one := kadm.AlterConfigsResponse{Err: errIncomplete}
		if len(results) > 0 {
			one = results[0]
		}
		err = changeError("Changing "+name, c.explainDenied(cmp.Or(err, one.Err), may), one.ErrMessage)
		return blame(err, "value", kerr.InvalidConfig, kerr.InvalidRequest, kerr.PolicyViolation)
	}
	adm := kadm.NewClient(client)
	if !isConfirmed(r) {
		if err := send(adm.ValidateAlterTopicConfigs); err != nil {
			return err
		}
	}
	q, err := c.settingQuestion(ctx, client, s, t, change)
	if err != nil {
		return err
	}
	if !q.isAgreed(r) {
		return c.ask(w, r, "topics", q)
	}
	if err := send(adm.AlterTopicConfigs); err != nil {
		return err
	}
	return redirect(w, r, "topic", "name", t.Name, "did", did)
}

// settingQuestion names what a change of a config deletes.
func (c *Console) settingQuestion(ctx context.Context, client *kgo.Client, s *snapshot, t *topic, change kadm.AlterConfig) (question, error) {
	measuring, cancel := context.WithTimeout(ctx, nodeTimeout)
	defer cancel()
	loss, err := adminclient.PreviewConfigs(measuring, client, t.Name, []kadm.AlterConfig{change}, func(millis int64) string {
		age, _ := formatMillis(millis)
		return age
	})
	if err != nil {
		return question{}, c.explainDenied(fmt.Errorf("configs of topic %q: %w", t.Name, err), access.OnTopic(kmsg.ACLOperationDescribeConfigs, t.Name))
	}
	describe := func(configs map[string]string, missing string) string {
		if value, ok := configs[change.Name]; ok {
			return describeValue(change.Name, value)
		}
		return missing
	}
	q := question{Title: fmt.Sprintf("Change %s of topic %s?", change.Name, t.Name), From: describe(loss.Before, "not set"), To: describe(loss.After, "unknown"),
		Effects: loss.Effects, Button: "Change the config", Back: link("topic", "name", t.Name),
		Object: []any{t.ID, loss.Before}} // what one config deletes depends on the others
	if len(q.Effects) == 0 {
		q.Effects, q.Harmless = []string{"This change deletes no records."}, true
	}
	if loss.Ends == nil {
		return q, nil
	}
	_, doomed := c.countRecords(ctx, t, func(p *partition) (from, to int64) { return 0, loss.Ends[p.Number] })
	doomed.Bound = doomed.Bound || loss.Bound
	q.Amount = doomed.N
	q.Effects = append(q.Effects, "Right now, that applies to "+doomed.String()+". Deleted records cannot be restored.")
	if doomed.N != 0 {
		q.Button = "Change it and delete " + doomed.String()
	}
	q.addSourceLoss(adminclient.SourceTrimmed, s, t)
	return q, nil
}

// addSourceLoss puts first what q does to the aggregates that read a topic.
func (q *question) addSourceLoss(consequence string, s *snapshot, t *topic) {
	effects := adminclient.SourceLoss(consequence, t.Name, s.Aggregates, s.AggregatesErr)
	q.Effects = append(effects, q.Effects...)
	// An error's text may differ each time, so only the names must stay the same.
	q.Object = append(q.Object, adminclient.SourceLoss(consequence, t.Name, s.Aggregates, nil))
}
