package scenario

import (
	"context"
	"errors"
)

// Resources shared by all clients, named for the access they allow. The driver creates these topics
// and their ACLs. It also lets each client read and write the topics, and read the groups, prefixed
// with its name.
const (
	readableTopic = "readable"
	writableTopic = "writable"
	deniedGroup   = "closed"
)

// authenticate authenticates with a SASL mechanism, then produces and consumes. The driver creates the
// topic.
func (r *runner) authenticate(ctx context.Context, topic, mechanism string) error {
	login := *r.env.Login
	login.Mechanism = mechanism
	other, err := r.as(login)
	if err != nil {
		return err
	}
	const n = 5
	if err := other.client.Produce(ctx, topic, ProduceConfig{Codec: "none"}, r.env.Samples(0, 0, n)); err != nil {
		return err
	}
	m, err := other.client.Join(ctx, Classic, topic+"-group", topic)
	if err != nil {
		return err
	}
	err = r.drain(ctx, m, []int{0}, 0, n)
	if err == nil {
		err = m.Commit(ctx, 0, n)
	}
	return errors.Join(err, m.Close())
}

// as returns a copy of the runner whose client uses the credentials l.
func (r *runner) as(l Login) (*runner, error) {
	other := *r
	other.env.Login = &l
	var err error
	other.client, err = r.open(other.env)
	return &other, err
}

// noWrite produces to a read-only topic, idempotently if the client supports it.
func (r *runner) noWrite(ctx context.Context) error {
	err := r.client.Produce(ctx, readableTopic, ProduceConfig{Codec: "none", Idempotent: true}, r.env.Samples(0, 0, 1))
	if isNotApplicable(err) {
		err = r.client.Produce(ctx, readableTopic, ProduceConfig{Codec: "none"}, r.env.Samples(0, 0, 1))
	}
	return r.expect(TopicDenied, err)
}

// noRead reads from a write-only topic.
func (r *runner) noRead(ctx context.Context) error {
	_, err := r.client.Read(ctx, writableTopic, 0, Position{}, 1)
	return r.expect(TopicDenied, err)
}

// noGroup joins a group without authorization.
func (r *runner) noGroup(ctx context.Context) error {
	m, err := r.client.Join(ctx, Classic, deniedGroup, readableTopic)
	if err == nil {
		_, err = receive(ctx, m)
		err = errors.Join(m.Close(), err)
	}
	return r.expect(GroupDenied, err)
}

// wrongPassword authenticates with a wrong password.
func (r *runner) wrongPassword(ctx context.Context) error {
	login := *r.env.Login
	login.Password += "?"
	other, err := r.as(login)
	if err == nil {
		_, err = other.client.CountPartitions(ctx, readableTopic)
	}
	return r.expect(AuthenticationFailed, err)
}
