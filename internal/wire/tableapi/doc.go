// Package tableapi is leat's extension of the Kafka protocol for reading the rows of a table, and for
// reading and deleting an event stream. The CLI and the console use it.
//
// It is a tagged field of DescribeProducers, an API that needs the read ACL. [DeleteStream] also needs
// the write ACL, and is the only operation that changes anything. The request names no topics, so a
// broker without the extension responds with neither an error nor the field. The field holds
// a [Request] as JSON, and in the response a [Page]:
//
//	page   more int8 (0 or 1), then the rows
//	row    partition int32, then an uncompressed record batch with one record
//
// The field has the tag 1048576, and a request has up to 8 MiB. A page ends with the row that reaches
// 1 MiB, the listener's Fetch limit, or the rest of the client's consumer_byte_rate. With no quota
// left, the request gets THROTTLING_QUOTA_EXCEEDED. After the request's timeout, at most a minute, a
// scan returns the rows that it has found.
//
// The response to [Check] has the topic's [Layout] in further fields: leat.key.shape with the tag 1048592, leat.value.shape
// with 1048594, and an empty field with 1048595 if the keys are placed. A client that may read or write the rows thus needs no permission
// to describe the topic's configs.
//
// The responses to [DescribeStream] and DeleteStream have a [StreamState] as JSON, with the tag 1048608. A broker without
// streams rejects their operations with INVALID_REQUEST.
//
// An error is reported as that of one partition, without the field. A broker keeps no state between
// requests: the client asks for the next page with the bounds that follow the last key.
package tableapi
