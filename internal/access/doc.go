// Package access implements client identities, ACL authorization and quotas. It reads the stored
// users, ACLs and quotas from a Log's configs, and is independent of connections.
//
// # Internal topics
//
// To let a user read an internal topic, name it in an ACL, or name a prefix starting with "__". A
// broader grant, such as "topic:*" or AllowWithoutRule, covers these topics only on a condition:
//
//   - For __leat_schedules, the user must also be allowed to read every topic, including future
//     ones.
//   - For __consumer_offsets, the user must not be denied describe on any group.
//   - For __transaction_state, the user must not be denied describe on any transactional ID.
//
// # Special cases of ACLs
//
//   - With AllowWithoutRule, everyone can access a resource that has no ACL. Even an ACL that never
//     matches, such as one for a host name, ends this open access.
//   - Changing a schedule's topic needs write on both the old and the new topic.
//   - Changing node configs and pausing commits for a backup follow the rules for cluster
//     administration in docs/reference/security.md, with alter-configs in place of alter. Draining
//     a node, changing the default replication factor and finalizing an upgrade need both.
//
// # Work on a user's behalf
//
//   - While the user who last set a schedule is over the producer_byte_rate quota, the schedule
//     produces nothing. Afterwards it produces the latest missed record, or all of them with
//     CatchUp. leat raises an alert if the ACLs deny a schedule's write, or the quota blocks it for
//     30 s.
//   - A redrive that exceeds the quota stops with THROTTLING_QUOTA_EXCEEDED. The CLI and the
//     console retry automatically.
//   - Dead letters count toward no user's producer_byte_rate.
package access
