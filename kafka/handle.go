package kafka

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// handle serves one request and releases its memory, possibly asynchronously. An error closes the
// connection.
func (c *conn) handle(f frame) (err error) {
	release := true
	defer func() {
		if release {
			c.requests.release(f.held)
		}
	}()
	if c.login.stage == stageAuthenticating && c.login.bare {
		return c.handleBare(f.bytes)
	}
	begun := time.Now()
	r, err := parseRequest(f.bytes)
	if err != nil {
		return err
	}
	if c.client.ID != string(r.clientID) {
		c.client.ID = string(r.clientID)
	}
	if r.api == nil || !r.api.served(c.server) {
		return fmt.Errorf("%w: unsupported API key %d", errMalformed, r.key)
	}
	r.begun, c.serving = begun, r.api
	if r.api.Key != kmsg.Produce { // otherwise requests would pile up behind a slow append
		if err := c.pipeline.awaitResponses(c.ctx); err != nil {
			return err
		}
	}
	if !r.supported {
		if r.api.Key == kmsg.ApiVersions {
			r.version = 0 // every client can parse version 0
			return c.send(&r, &response{failed: true, build: func() net.Buffers { return net.Buffers{r.encode(unsupportedVersions())} }})
		}
		return fmt.Errorf("%w: %s supports versions %d to %d, got %d", errMalformed, r.api.Key.Name(), r.api.Min, r.api.Max, r.version)
	}
	if rejection, err := c.admit(&r); err != nil {
		if rejection != nil {
			err = errors.Join(err, c.send(&r, &response{failed: true, build: func() net.Buffers { return net.Buffers{r.encode(rejection)} }}))
		}
		return err
	}
	if r.cost > 0 {
		more, err := c.acquire(c.requests, r.cost)
		if err != nil {
			return err
		}
		f.held += more
	}
	c.beginUse(&r)
	req, err := r.decode()
	if err != nil {
		return err
	}
	switch req := req.(type) {
	case *kmsg.ProduceRequest:
		release = false
		return c.produce(&r, req, f)
	case *kmsg.FetchRequest:
		return c.fetch(&r, req)
	}
	a, err := c.respond(&r, req)
	if err != nil {
		return err
	}
	if err := c.send(&r, a); err != nil {
		return err
	}
	return c.login.ended
}

// repeatableAPIs are the read-only APIs with potentially large responses, which are safe to
// rebuild.
var repeatableAPIs = []kmsg.Key{kmsg.Metadata, kmsg.OffsetFetch, kmsg.DescribeGroups, kmsg.ListGroups, kmsg.DescribeACLs, kmsg.DescribeConfigs,
	kmsg.DescribeLogDirs, kmsg.DescribeProducers, kmsg.DescribeClientQuotas, kmsg.ConsumerGroupDescribe, kmsg.DescribeTopicPartitions, kmsg.DescribeUserSCRAMCredentials,
	kmsg.ShareGroupDescribe, kmsg.DescribeShareGroupOffsets}

// respond handles a request and returns the response, with memory reserved for it. The size is
// known only after encoding. If the response of a repeatable API must wait for memory, it is
// dropped and rebuilt afterwards, so that any number of waiters hold no memory.
func (c *conn) respond(r *request, req kmsg.Request) (*response, error) {
	held := int64(0)
	for {
		resp := r.api.handle(c.ctx, c, req)
		reserved := c.reserved > 0
		held, c.reserved = held+c.reserved, 0
		if c.ctx.Err() != nil {
			c.responses.release(held)
			return nil, c.ctx.Err() // the response would only reflect the cancellation
		}
		if resp == nil {
			c.responses.release(held)
			return nil, errLate
		}
		c.endUse(r)
		a := &response{failed: failed(r.api.Key, resp)}
		encoded := r.encode(resp)
		a.build = func() net.Buffers { return net.Buffers{encoded} }
		a.held = min(int64(len(encoded)), c.responses.addr.total)
		if held >= a.held {
			c.responses.release(held - a.held)
			return a, nil
		}
		if reserved {
			// Waiting for the rest could deadlock, and releasing first would let every waiter build a response.
			if !c.responses.try(a.held - held) {
				a.held = held
			}
			return a, nil
		}
		c.responses.release(held)
		var err error
		if !slices.Contains(repeatableAPIs, r.api.Key) {
			a.held, err = c.acquire(c.responses, a.held)
			return a, err
		}
		if c.responses.try(a.held) {
			return a, nil
		}
		if held, err = c.acquire(c.responses, a.held); err != nil {
			return nil, err
		}
		if req, err = r.decode(); err != nil { // the handler may have modified req
			c.responses.release(held)
			return nil, err
		}
	}
}
