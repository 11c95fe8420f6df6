package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// saltTag is a tagged field of DescribeUserScramCredentials that only leat uses. In a request it is
// empty and asks for salts; in a credential of the response it is the salt. A salt is no secret: SCRAM
// sends it to any client that names the user.
const saltTag = 1 << 20

// AskSalts makes the response to req include the salts of the credentials.
func AskSalts(req *kmsg.DescribeUserSCRAMCredentialsRequest) { req.UnknownTags.Set(saltTag, nil) }

// SetSalt adds the salt to a credential of the response, if req asks for salts.
func SetSalt(req *kmsg.DescribeUserSCRAMCredentialsRequest, info *kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo, salt []byte) {
	if _, asked := unknownTag(&req.UnknownTags, saltTag); asked {
		info.UnknownTags.Set(saltTag, salt)
	}
}

// Salt returns the salt of a credential, or nil if the broker did not include it.
func Salt(info *kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo) []byte {
	salt, _ := unknownTag(&info.UnknownTags, saltTag)
	return salt
}

func unknownTag(tags *kmsg.Tags, want uint32) (value []byte, ok bool) {
	tags.Each(func(tag uint32, b []byte) {
		if tag == want {
			value, ok = b, true
		}
	})
	return value, ok
}
