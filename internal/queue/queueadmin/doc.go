// Package queueadmin administers queues: it creates, alters, lists, describes and deletes them.
//
// A queue is a share group (KIP-932), and is stored in three places. Its settings are the group's properties; see
// [Config]. The group's coordinator knows its topics. Its progress is in one share partition for each
// partition of those topics; see package share. No change is atomic across them, so each can be repeated.
//
// [Admin] serves the calls of the program. It has the coordinator create and delete share partitions, which the
// coordinator does through [SharePartitions]. [Maintainer] loads share partitions after a restart or a leader change,
// and connects them to retention. [Admin.FollowTopics] attaches recreated topics and added partitions.
//
// Its goroutines end before the call that has started them.
//
// A queue watches at most 256 of its topics for recreation and added partitions.
package queueadmin
