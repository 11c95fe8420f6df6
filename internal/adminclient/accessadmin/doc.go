// Package accessadmin lists and changes users, ACLs and quotas over the Kafka protocol. The CLI and
// the console share it.
package accessadmin
