package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire/properties"
)

// earliestLocal is the ListOffsets timestamp of the first record that is not only in tiered storage (KIP-405).
const earliestLocal = -4

// changeSetting sets or resets a config of a topic. It always asks first, so that no list of dangerous configs can miss one.
func (c *Console) changeSetting(ctx context.Context, w http.ResponseWriter, r *http.Request, t *topic) error {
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
	q, err := c.settingQuestion(ctx, client, t, change)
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
func (c *Console) settingQuestion(ctx context.Context, client *kgo.Client, t *topic, change kadm.AlterConfig) (question, error) {
	name := change.Name
	settings, err := c.settings(ctx, t.Name)
	if err != nil {
		return question{}, c.explainDenied(err, access.OnTopic(kmsg.ACLOperationDescribeConfigs, t.Name))
	}
	q := question{Title: fmt.Sprintf("Change %s of topic %s?", name, t.Name), From: "not set", Button: "Change the config", Back: link("topic", "name", t.Name)}
	after, value := make(map[string]string), change.Value
	for _, s := range settings {
		after[s.Name] = strings.ToLower(s.Value)
		if s.Name == name {
			q.From, value = describeValue(name, s.Value), cmp.Or(value, s.inherited)
		}
	}
	q.Object = []any{t.ID, after} // what one config deletes depends on the others
	if value == nil {
		q.To, q.Effects = "unknown", []string{"The brokers do not report the default of this config, so it is unknown whether the change deletes records."}
		return q, nil
	}
	before := after[name]
	q.To, after[name] = describeValue(name, *value), strings.ToLower(*value)
	c.addDeletions(ctx, client, &q, t, name, before, after)
	if len(q.Effects) == 0 {
		q.Effects, q.Harmless = []string{"This change deletes no records."}, true
	}
	return q, nil
}

// addDeletions adds to q what a topic deletes once the config name has changed from before, and all configs are as in after.
func (c *Console) addDeletions(ctx context.Context, client *kgo.Client, q *question, t *topic, name, before string, after map[string]string) {
	say := func(format string, args ...any) { q.Effects = append(q.Effects, fmt.Sprintf(format, args...)) }
	limit := func(config string) (n int64, applies bool) {
		n, err := strconv.ParseInt(after[config], 10, 64)
		return n, err == nil && n >= 0 && (name == config || name == "cleanup.policy")
	}
	deleteBefore := func(timestamp int64, rule string) {
		doomed := c.countBefore(ctx, client, t, timestamp)
		say("%s. Right now, that applies to %s. Deleted records cannot be restored.", rule, doomed)
		q.Amount = sum(q.Amount, doomed.N)
		if doomed.N != 0 {
			q.Button = "Change it and delete " + doomed.String()
		}
	}
	deleteOlder := func(millis int64, what string) {
		age, _ := formatMillis(millis)
		deleteBefore(max(time.Now().UnixMilli()-millis, 0), what+" older than "+age+" will be deleted")
	}
	policy := properties.Split(after["cleanup.policy"])
	deletes, compacts := slices.Contains(policy, "delete"), slices.Contains(policy, "compact")
	if millis, ok := limit("retention.ms"); ok && deletes {
		deleteOlder(millis, "Records")
	}
	if most, ok := limit("retention.bytes"); ok && deletes {
		excess := int64(0)
		for _, p := range t.Partitions {
			excess = sum(excess, max(p.Bytes-most, min(p.Bytes, 0))) // an unknown size stays negative
		}
		if after["remote.storage.enable"] == "true" { // the sizes omit tiered storage
			excess = unknown
		}
		say("The oldest records of a partition above %s will be deleted. Right now, the topic's excess is %s.", bytesize.Format(most), bytesize.Format(excess))
	}
	switch value := after[name]; name {
	case "cleanup.policy":
		if compacts && !strings.Contains(before, "compact") {
			say("Compaction will keep only the latest record of each key. It deletes the others, and all records without a key. The topic has %s.", c.countAll(ctx, t))
		}
	case "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms", "min.cleanable.dirty.ratio", "segment.ms", "segment.bytes":
		if compacts {
			say("This changes how soon compaction deletes overwritten values and tombstones. A consumer that is behind may miss them.")
		}
	case "leat.row.ttl.ms":
		if millis, _ := limit(name); millis > 0 {
			deleteOlder(millis, "Rows without their own expiry that are")
			q.Button = "Change it and delete the expired rows" // the count includes overwritten records
		}
		if value != "0" && before == "0" {
			say("Rows whose leat-expires-at header has passed will be deleted.")
		}
	case "leat.key.shape":
		say("No key is converted. A program whose key codec has another shape cannot open the topic as a table, and this console would misread its keys.")
	case "leat.table":
		if value != "true" && before == "true" {
			say("The table's rows will be deleted, so programs can no longer look them up. The topic keeps its records.")
		}
	case "local.retention.ms", "local.retention.bytes":
		if after["remote.storage.enable"] == "true" {
			say("Records beyond the local retention will be deleted from the brokers' disks. They stay readable in tiered storage.")
		}
	case "remote.storage.enable":
		if value != "true" && before == "true" {
			deleteBefore(earliestLocal, "The records in tiered storage will be deleted")
		}
	default:
		if properties.Topic(name) == nil {
			say("The console does not know this config, so it is unknown whether the change deletes records.")
		}
	}
}

// inheritedValue returns the value that a config has without the topic's override, or nil if that is unknown.
func inheritedValue(p *kadm.Config) *string {
	for _, s := range p.Synonyms {
		if s.Source == kmsg.ConfigSourceDynamicTopicConfig || s.Value == nil {
			continue
		}
		// Kafka's brokers also have log.retention.hours and the like.
		unit, scaled := map[string]int64{"hours": 3_600_000, "minutes": 60_000}[s.Key[strings.LastIndex(s.Key, ".")+1:]]
		if n, err := strconv.ParseInt(*s.Value, 10, 32); err == nil && scaled && n > 0 {
			return new(strconv.FormatInt(n*unit, 10))
		}
		return s.Value
	}
	if known := properties.Topic(p.Key); known != nil && known.Node == "" {
		return &known.Default
	}
	return nil
}
