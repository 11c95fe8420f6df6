package policy

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// The names of the two fields of a topic's config that are not properties.
const (
	partitions        = "partitions"
	replicationFactor = "replication.factor"
)

// factors are the replication factors of a topic and of a new topic. The zero value is unknown, and meets no declaration.
type factors struct{ topic, inherited int }

func factorsOf(a *catalog.Admin, t *catalog.Topic) factors {
	return factors{a.Topics.ReplicationFactor(t.ID), a.Topics.ReplicationFactor(engine.TopicID{})}
}

// meet reports whether x is a zero ReplicationFactor that the topic satisfies. More replicas than the default are no fault:
// when a cluster grows, the default changes only after all shards have.
func (f factors) meet(x difference) bool {
	return x.name == replicationFactor && !x.set && f.topic > 0 && f.topic >= f.inherited
}

// difference is a field of a declaration that the topic may not follow.
type difference struct {
	name string // of the property
	want string // the value that a new topic would get, in Kafka's format
	set  bool   // otherwise the field is zero, and want is its default
}

// compare returns the fields of a declaration by name. It omits the zero fields that the topic inherits too.
func compare(a *catalog.Admin, t *catalog.Topic, cfg topicconfig.Config) map[string]difference {
	fresh := a.Catalog.Effective(cfg)
	factor := cmp.Or(fresh.ReplicationFactor, a.Topics.ReplicationFactor(engine.TopicID{}))
	found := map[string]difference{
		partitions:        {partitions, strconv.Itoa(fresh.Partitions), cfg.Partitions != 0},
		replicationFactor: {replicationFactor, strconv.Itoa(factor), cfg.ReplicationFactor != 0},
	}
	declared, own := cfg.Given(), t.Given().Given()
	if t.Config().Table {
		delete(own, "cleanup.policy") // leat has set it
	}
	if strings.HasPrefix(t.Name, properties.DeadLetterPrefix) {
		own = nil // likewise
	}
	for name, want := range fresh.Properties() {
		_, set := declared[name]
		if _, stored := own[name]; set || stored {
			found[name] = difference{name, want, set}
		}
	}
	return found
}

// actualValues returns the values in effect, under the names of differences.
func actualValues(t *catalog.Topic, factor int) map[string]string {
	values := t.Config().Properties()
	values[partitions], values[replicationFactor] = strconv.Itoa(len(t.Partitions())), strconv.Itoa(factor)
	return values
}

// describe returns the differences with their remedies.
func describe(t *catalog.Topic, unmet []difference, factor int) string {
	var parts []string
	actual := actualValues(t, factor)
	for _, x := range unmet {
		parts = append(parts, fmt.Sprintf("%s is %s instead of %s (%s)", x.name, actual[x.name], x.want, x.remedy(t)))
	}
	return strings.Join(parts, "; ")
}

// goValue formats the value of a property as a program would write the field.
func goValue(name, value string) string {
	n, err := strconv.ParseInt(value, 10, 64)
	switch isDuration := strings.HasSuffix(name, ".ms"); {
	case err == nil && isDuration && n >= 0:
		return (time.Duration(n) * time.Millisecond).String()
	case err == nil && isDuration:
		return "Forever"
	case n < 0:
		return "Unlimited"
	}
	return value
}

// remedy says how to apply the declared value, and how to keep the topic's.
func (x difference) remedy(t *catalog.Topic) string {
	field, c := topicconfig.FieldName(x.name), t.Config()
	apply := "delete and recreate the topic"
	switch x.name {
	case topicconfig.TableProperty:
		if c.Table {
			return "TopicConfig.Table is false, but the topic is a table; open it with OpenTable"
		}
	case raftmeta.ConfigDedicatedShards:
	case partitions:
		field = "Partitions"
		if n, _ := strconv.Atoi(x.want); n > c.Partitions && !c.CleanupPolicy.Compacts() { // compare has formatted it
			apply = "call Log.AddPartitions"
		} else if !x.set { // the program has not asked for this count, so deleting the topic is no advice to give
			return "TopicConfig.Partitions is zero, which stands for TopicDefaults.Partitions; declare the topic's value"
		}
	case replicationFactor:
		field, apply = "ReplicationFactor", "call Log.SetReplicationFactor in a cluster, or Log.SetDefaultReplicationFactor if the topic has no DedicatedShards"
	default:
		switch {
		case x.set:
			apply = "set AlterExisting"
		case x.name == topicconfig.RemoteStorageProperty:
			apply = "set the field to zero with Log.AlterTopic, together with RemoteDeleteOnDisable, which deletes the tiered records"
		default:
			apply = "set the field to zero with Log.AlterTopic"
		}
	}
	if x.set {
		return fmt.Sprintf("to apply TopicConfig.%s, %s; or declare the topic's value", field, apply)
	}
	return fmt.Sprintf("TopicConfig.%s is zero, which keeps the topic's value; declare that value, or %s", field, apply)
}
