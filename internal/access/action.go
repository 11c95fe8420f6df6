package access

import "github.com/twmb/franz-go/pkg/kmsg"

// Action is an operation on a resource, using Kafka's ACL operations and resource types.
type Action struct {
	Operation kmsg.ACLOperation
	Type      kmsg.ACLResourceType
	Name      string // ClusterName for the cluster
}

// String formats the action, as in "read on topic:orders".
func (a Action) String() string {
	return OperationText(a.Operation) + " on " + Resource{a.Type, kmsg.ACLResourcePatternTypeLiteral, a.Name}.String()
}

// ClusterName is the resource name of the cluster.
const ClusterName = "kafka-cluster"

// OnTopic, OnGroup, OnTransactionalID and OnCluster construct the common actions.
func OnTopic(op kmsg.ACLOperation, name string) Action {
	return Action{op, kmsg.ACLResourceTypeTopic, name}
}

func OnGroup(op kmsg.ACLOperation, name string) Action {
	return Action{op, kmsg.ACLResourceTypeGroup, name}
}

func OnTransactionalID(op kmsg.ACLOperation, id string) Action {
	return Action{op, kmsg.ACLResourceTypeTransactionalId, id}
}

func OnCluster(op kmsg.ACLOperation) Action {
	return Action{op, kmsg.ACLResourceTypeCluster, ClusterName}
}
