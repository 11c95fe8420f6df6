package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// utf8UsersTag is a leat-specific tagged field of a DescribeUserScramCredentials response, without a value. Kafka and
// nodes of 0.7.0 do not send it: they store a user with any name, but their SCRAM accepts only ASCII names.
const utf8UsersTag = 1 << 20

// SetUTF8Users tells a client that has called AskSalts that SCRAM accepts user names in UTF-8.
func SetUTF8Users(req *kmsg.DescribeUserSCRAMCredentialsRequest, resp *kmsg.DescribeUserSCRAMCredentialsResponse) {
	if _, asked := unknownTag(&req.UnknownTags, saltTag); asked {
		resp.UnknownTags.Set(utf8UsersTag, nil)
	}
}

// HasUTF8Users reports whether the response has the field of SetUTF8Users.
func HasUTF8Users(resp *kmsg.DescribeUserSCRAMCredentialsResponse) bool {
	_, has := unknownTag(&resp.UnknownTags, utf8UsersTag)
	return has
}
