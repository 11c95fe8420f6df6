package accessadmin

import (
	"context"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/errortext"
)

// User is a user with SCRAM credentials.
type User struct {
	Name       string
	Mechanisms []string // sorted
}

// Users returns the named users, or all users if names is empty, sorted by name.
func Users(ctx context.Context, c *kgo.Client, names ...string) ([]User, error) {
	described, err := kadm.NewClient(c).DescribeUserSCRAMs(ctx, names...)
	if err != nil {
		return nil, err
	}
	users := make([]User, 0, len(described))
	for _, d := range described.Sorted() {
		if d.Err != nil {
			return nil, errortext.Wrap(d.Err, d.ErrMessage)
		}
		u := User{Name: d.User}
		for _, c := range d.CredInfos {
			u.Mechanisms = append(u.Mechanisms, c.Mechanism.String())
		}
		slices.Sort(u.Mechanisms)
		users = append(users, u)
	}
	return users, nil
}

var mechanisms = []kadm.ScramMechanism{kadm.ScramSha512, kadm.ScramSha256}

// ValidatePassword returns an error unless a password can be typed into a form, read from a file and sent with PLAIN.
// The brokers cannot check that, because they receive only a hash.
func ValidatePassword(password string) error {
	if password == "" {
		return errors.New("the password must not be empty")
	}
	if !utf8.ValidString(password) || strings.ContainsAny(password, "\r\n\x00") {
		return errors.New("the password must be one line of UTF-8 text")
	}
	return nil
}

// SetPassword creates a user or sets the user's password, for each mechanism. It keeps the current salt
// if the broker reveals it, as leat does: the broker can then tell whether the password has changed, and
// disconnects the user's clients if it has.
//
// It returns kerr.UnacceptableCredential for a name with which the user could not log in.
func SetPassword(ctx context.Context, c *kgo.Client, user, password string) error {
	if err := ValidatePassword(password); err != nil {
		return err
	}
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	req.Users = []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: user}}
	wire.AskSalts(req)
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	// A client that may alter users but not describe them uses a new salt, as it does for a new user.
	if err := errortext.OfCode(resp.ErrorCode, resp.ErrorMessage); err != nil && !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return err
	}
	isASCII := !strings.ContainsFunc(user, func(r rune) bool { return r > unicode.MaxASCII })
	if !isASCII && !wire.HasUTF8Users(resp) {
		return errortext.Wrap(kerr.UnacceptableCredential, "these brokers accept only ASCII user names in SCRAM logins")
	}
	current := make(map[kadm.ScramMechanism]kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo)
	for _, r := range resp.Results {
		for _, info := range r.CredentialInfos {
			current[kadm.ScramMechanism(info.Mechanism)] = info
		}
	}
	for _, m := range mechanisms {
		u := kmsg.AlterUserSCRAMCredentialsRequestUpsertion{Name: user, Mechanism: int8(m), Iterations: sasl.IterationsMin, Salt: []byte(rand.Text())}
		info := current[m]
		if salt := wire.Salt(&info); len(salt) > 0 && info.Iterations >= sasl.IterationsMin && info.Iterations <= sasl.IterationsMax {
			u.Salt, u.Iterations = salt, info.Iterations
		}
		h := sha256.New
		if m == kadm.ScramSha512 {
			h = sha512.New
		}
		u.SaltedPassword, err = pbkdf2.Key(h, password, u.Salt, int(u.Iterations), h().Size())
		if err != nil {
			return err
		}
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Upsertions = append(req.Upsertions, u)
		wire.MarkAllMechanisms(req)
		if err := alter(ctx, c, user, req); err != nil {
			return err
		}
	}
	return nil
}

// DeleteUser deletes a user. It returns kerr.ResourceNotFound if the user does not exist.
func DeleteUser(ctx context.Context, c *kgo.Client, user string) error {
	users, err := Users(ctx, c, user)
	if err != nil {
		return err
	}
	if len(users) == 0 || len(users[0].Mechanisms) == 0 {
		return adminclient.ErrNoResult
	}
	for _, m := range mechanisms {
		if !slices.Contains(users[0].Mechanisms, m.String()) {
			continue
		}
		req := kmsg.NewPtrAlterUserSCRAMCredentialsRequest()
		req.Deletions = []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: user, Mechanism: int8(m)}}
		if err := alter(ctx, c, user, req); err != nil {
			return err
		}
	}
	return nil
}

// alter changes the credentials for one mechanism. Brokers reject a request that names a user
// twice.
func alter(ctx context.Context, c *kgo.Client, user string, req *kmsg.AlterUserSCRAMCredentialsRequest) error {
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	if len(resp.Results) == 0 || resp.Results[0].User != user {
		return adminclient.ErrNoResult
	}
	return errortext.OfCode(resp.Results[0].ErrorCode, resp.Results[0].ErrorMessage)
}
