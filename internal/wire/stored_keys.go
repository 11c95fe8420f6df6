package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// storedKeysTag is a tagged field of DescribeUserScramCredentials that only leat uses, for backups. In
// a request it is empty and asks for the keys; in a credential of the response it is their stored form.
const storedKeysTag = 1<<20 + 1

// AskStoredKeys makes the response to req include the keys of the credentials.
func AskStoredKeys(req *kmsg.DescribeUserSCRAMCredentialsRequest) {
	req.UnknownTags.Set(storedKeysTag, nil)
}

// AsksStoredKeys reports whether AskStoredKeys was applied to req.
func AsksStoredKeys(req *kmsg.DescribeUserSCRAMCredentialsRequest) bool {
	_, asks := unknownTag(&req.UnknownTags, storedKeysTag)
	return asks
}

// SetStoredKeys adds the keys to a credential.
func SetStoredKeys(info *kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo, keys string) {
	info.UnknownTags.Set(storedKeysTag, []byte(keys))
}

// StoredKeys returns the keys of a credential; ok is false if the broker did not include them.
func StoredKeys(info *kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo) (keys string, ok bool) {
	b, ok := unknownTag(&info.UnknownTags, storedKeysTag)
	return string(b), ok
}
