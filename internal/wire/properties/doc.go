// Package properties defines Apache Kafka's topic, node and group configs: their types, valid
// values and documentation, and the node property that provides each topic or group default. It
// supplies the metadata for DescribeConfigs, and normalizes values so that tools which compare the
// configured and the described value see no difference.
//
// [Settings] relates the static node properties to the library's fields and the flags of leat serve.
//
// A [Property.Idle] property has no effect in leat. It is still stored and described, so that
// declarative topic management finds the values that it set. Check rejects, with a reason, those
// values of such properties whose effect users would rely on.
package properties
