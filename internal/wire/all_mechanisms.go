package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// allMechanismsTag is an empty tagged field of AlterUserScramCredentials that only leat uses.
const allMechanismsTag = 1 << 20

// MarkAllMechanisms marks req as one of the requests that set the same password for every mechanism.
func MarkAllMechanisms(req *kmsg.AlterUserSCRAMCredentialsRequest) {
	req.UnknownTags.Set(allMechanismsTag, nil)
}

// SetsAllMechanisms reports whether MarkAllMechanisms has marked req.
func SetsAllMechanisms(req *kmsg.AlterUserSCRAMCredentialsRequest) bool {
	_, ok := unknownTag(&req.UnknownTags, allMechanismsTag)
	return ok
}
