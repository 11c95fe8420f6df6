package accessadmin

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// errNoResult is returned when a response leaves out what the request named.
var errNoResult = errors.New("the response has no result for it")

// User is one that can log in by SCRAM.
type User struct {
	Name       string
	Mechanisms []string // sorted
}

// Users returns those of the given names, or all, by their names.
func Users(ctx context.Context, c *kgo.Client, names ...string) ([]User, error) {
	described, err := kadm.NewClient(c).DescribeUserSCRAMs(ctx, names...)
	if err != nil {
		return nil, err
	}
	users := make([]User, 0, len(described))
	for _, d := range described.Sorted() {
		if d.Err != nil {
			return nil, &Refusal{d.Err, d.ErrMessage}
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

// iterations is how often a password is hashed, Kafka's number.
const iterations = 4096

var mechanisms = []kadm.ScramMechanism{kadm.ScramSha512, kadm.ScramSha256}

// SetPassword makes a user, or gives one another password, for each mechanism. The brokers get what is made
// of it.
func SetPassword(ctx context.Context, c *kgo.Client, user, password string) error {
	for _, m := range mechanisms {
		u := kadm.UpsertSCRAM{User: user, Mechanism: m, Iterations: iterations, Password: password}
		if err := alter(ctx, c, user, nil, []kadm.UpsertSCRAM{u}); err != nil {
			return err
		}
	}
	return nil
}

// DeleteUser deletes a user. The error is kerr.ResourceNotFound if there is none.
func DeleteUser(ctx context.Context, c *kgo.Client, user string) error {
	users, err := Users(ctx, c, user)
	if err != nil {
		return err
	}
	if len(users) == 0 || len(users[0].Mechanisms) == 0 {
		return errNoResult
	}
	for _, m := range mechanisms {
		if !slices.Contains(users[0].Mechanisms, m.String()) {
			continue
		}
		if err := alter(ctx, c, user, []kadm.DeleteSCRAM{{User: user, Mechanism: m}}, nil); err != nil {
			return err
		}
	}
	return nil
}

// alter changes the keys for one mechanism: brokers refuse a request that names a user twice.
func alter(ctx context.Context, c *kgo.Client, user string, del []kadm.DeleteSCRAM, set []kadm.UpsertSCRAM) error {
	answers, err := kadm.NewClient(c).AlterUserSCRAMs(ctx, del, set)
	if err != nil {
		return err
	}
	a, ok := answers[user]
	if !ok {
		return errNoResult
	}
	if a.Err != nil {
		return &Refusal{a.Err, a.ErrMessage}
	}
	return nil
}
