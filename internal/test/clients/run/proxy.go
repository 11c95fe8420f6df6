package main

import (
	"bytes"
	"context"
	endian "encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// proxy forwards Kafka requests, and loses some of them or their responses by closing the connection.
// Like a broker, it handles one request of a connection at a time.
type proxy struct {
	t *trial

	down                        atomic.Bool  // every request is lost
	lossPercent                 atomic.Int32 // of requests, and again of responses
	lostRequests, lostResponses atomic.Int32 // at random

	mu    sync.Mutex
	traps []*trap
}

// trap intercepts one request of a transactional producer.
type trap struct {
	api     kmsg.Key
	id      string // transactional id
	deliver bool   // the request succeeds, and only the response is lost
	then    func() // runs before the client can notice; may be nil

	sprung atomic.Bool
}

// startProxy serves the address that Kafka advertises on its proxied listener, until the trial ends.
func (t *trial) startProxy() *proxy {
	ln, err := net.Listen("tcp", t.target.listeners.proxy)
	t.must(err)
	p := &proxy{t: t}
	t.background.Go(func() {
		<-t.ctx.Done()
		t.must(ln.Close())
	})
	t.background.Go(func() {
		for {
			conn, err := ln.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			t.must(err)
			t.background.Go(func() { p.forward(conn) })
		}
	})
	return p
}

// spring sets a trap, and waits until it has caught a request.
func (p *proxy) spring(tr *trap) {
	p.mu.Lock()
	p.traps = append(p.traps, tr)
	p.mu.Unlock()
	p.t.await(tr.api.Name()+" of "+tr.id, tr.sprung.Load)
}

// loseCommit loses the response to an EndTxn request with which Kafka has committed.
func (p *proxy) loseCommit(id string, then func()) {
	p.spring(&trap{api: kmsg.EndTxn, id: id, deliver: true, then: then})
}

// forward serves a connection. A network error closes it, which is one more fault for the client.
func (p *proxy) forward(client net.Conn) {
	defer client.Close()
	broker, err := net.Dial("tcp", p.t.target.listeners.proxied)
	if err != nil {
		return
	}
	defer broker.Close()
	defer context.AfterFunc(p.t.ctx, func() { client.Close(); broker.Close() })()
	for {
		request, err := readFrame(client)
		if err != nil {
			return
		}
		if p.down.Load() || p.springs(request, nil) || p.loses(&p.lostRequests) {
			return
		}
		response, err := roundTrip(broker, request)
		if err != nil || p.springs(request, response) || p.loses(&p.lostResponses) {
			return
		}
		if _, err := client.Write(response); err != nil {
			return
		}
	}
}

func (p *proxy) loses(count *atomic.Int32) bool {
	lost := rand.Int32N(100) < p.lossPercent.Load()
	if lost {
		count.Add(1)
	}
	return lost
}

// springs reports whether a trap has caught a request. response is nil before the delivery.
func (p *proxy) springs(request, response []byte) bool {
	tr := p.takeTrap(request, response)
	if tr == nil {
		return false
	}
	if tr.then != nil {
		tr.then()
	}
	tr.sprung.Store(true)
	return true
}

func (p *proxy) takeTrap(request, response []byte) *trap {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i, tr := range p.traps {
		if kmsg.Key(endian.BigEndian.Uint16(request[4:])) == tr.api && bytes.Contains(request, []byte(tr.id)) &&
			tr.deliver == (response != nil) && (response == nil || p.succeeded(tr.api, request, response)) {
			p.traps = slices.Delete(p.traps, i, i+1)
			return tr
		}
	}
	return nil
}

// succeeded reports whether a Produce request has appended records, or an EndTxn request has committed.
func (p *proxy) succeeded(api kmsg.Key, request, response []byte) bool {
	// Both headers end with one byte for their tagged fields.
	version, clientIDBytes := int16(endian.BigEndian.Uint16(request[6:])), endian.BigEndian.Uint16(request[12:])
	request, response = request[15+clientIDBytes:], response[9:]
	if api == kmsg.Produce {
		resp := kmsg.ProduceResponse{Version: version}
		p.t.must(resp.ReadFrom(response))
		return resp.Topics[0].Partitions[0].ErrorCode == 0
	}
	req, resp := kmsg.EndTxnRequest{Version: version}, kmsg.EndTxnResponse{Version: version}
	p.t.must(errors.Join(req.ReadFrom(request), resp.ReadFrom(response)))
	return req.Commit && resp.ErrorCode == 0
}

func roundTrip(broker net.Conn, request []byte) ([]byte, error) {
	if _, err := broker.Write(request); err != nil {
		return nil, err
	}
	return readFrame(broker)
}

// readFrame returns a request or response with its length prefix.
func readFrame(r io.Reader) ([]byte, error) {
	frame := make([]byte, 4)
	if _, err := io.ReadFull(r, frame); err != nil {
		return nil, err
	}
	frame = append(frame, make([]byte, endian.BigEndian.Uint32(frame))...)
	_, err := io.ReadFull(r, frame[4:])
	return frame, err
}
