// Package aggregatestate defines the names of an aggregate's topics and groups, and the stored form of its position.
//
// Version 1 of the aggregate NAME has its rows in the table NAME.v1, and the group NAME.v1 elects its writer. The table
// NAME.positions has these rows for each version, whose values are JSON:
//
//	1            the head: a [Position]. Every commit writes it last, and its offset is the writers' fence.
//	1/0, 1/1...  the pages, if the head has the number of partitions in place of their list. Each has the [Progress] of
//	             16 partitions, so that a commit writes only those around a change.
//	1000000001   the [Sample]. Its key is the version plus a billion, which release 0.7.0 takes for a version without a table.
//
// That release cannot decode a head with pages, and so cannot mistake it for the start of the source. A later release may add
// fields, and must not change the meaning of these.
package aggregatestate
