package access

import "github.com/twmb/franz-go/pkg/kmsg"

// Action is something to be done to a resource. Operations and types are Kafka's.
type Action struct {
	Operation kmsg.ACLOperation
	Type      kmsg.ACLResourceType
	Name      string // ClusterName for the cluster
}

// String returns "read on topic:orders".
func (a Action) String() string {
	return OperationText(a.Operation) + " on " + Resource{a.Type, kmsg.ACLResourcePatternTypeLiteral, a.Name}.String()
}

// ClusterName is what the cluster is called as a resource.
const ClusterName = "kafka-cluster"

// OnTopic, OnGroup and OnCluster are the actions that are asked about most.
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
