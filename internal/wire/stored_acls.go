package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// storedACLsTag is an empty tagged field of DescribeAcls, CreateAcls and DeleteAcls that only leat uses.
// A client sets it to work with the stored ACLs of a broker that does not enforce them.
const storedACLsTag = 1 << 20

// AskStoredACLs marks an ACL request, given by its tagged fields, as addressing the stored ACLs.
func AskStoredACLs(tags *kmsg.Tags) { tags.Set(storedACLsTag, nil) }

// AsksStoredACLs reports whether AskStoredACLs has marked a request.
func AsksStoredACLs(tags *kmsg.Tags) bool {
	_, ok := unknownTag(tags, storedACLsTag)
	return ok
}
