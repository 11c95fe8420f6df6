package session

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/test/golden"
)

func sampleFrames() map[string][]byte {
	var offer kmsg.Tags
	kafkatype.SetDialOffer(&offer, true)
	greeting := []uint16{kafkatype.HandoverKey, protocol.Version, protocol.Version}
	all := map[string][]byte{
		"offer":     offer.AppendEach(nil),
		"hello":     handshakeFrame(greeting, &hello{Identity: "log", Session: "session", Resume: true, Received: 7, HasChoice: true}),
		"welcome":   handshakeFrame(greeting[2:], new(error), &welcome{Identity: "log", Session: "session", Received: 7, RequestBytes: 1 << 20}),
		"rejection": handshakeFrame(greeting[2:], new(errors.ErrUnsupported), &welcome{}),
	}
	for name, m := range map[string]message{
		"call": {kind: kindCall, call: 9, body: net.Buffers{[]byte("request")}}, "reply": {kind: kindReply, call: 9, body: net.Buffers{[]byte("reply")}},
		"cancel": {kind: kindCancel, call: 9}, "ping": {kind: kindPing}, "goodbye": {kind: kindGoodbye},
	} {
		frames, _ := (&stream{unacked: []message{m}, received: 1}).take(0)
		all[name] = bytes.Join(frames, nil)
	}
	return all
}

func TestFramesMatchGoldenFiles(t *testing.T) {
	for name, b := range sampleFrames() {
		golden.Hex(t, fmt.Sprintf("v%d-%s", protocol.Version, name), b)
	}
}

func FuzzFrames(f *testing.F) {
	for name, b := range sampleFrames() {
		f.Add(b[4+map[string]int{"hello": 6, "welcome": 2, "rejection": 2}[name]:])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		_, helloErr := protocol.Decode(b, handshakeBytesMax, new(hello))
		_, welcomeErr := protocol.Decode(b, handshakeBytesMax, new(error), new(welcome))
		l := &Link{stream: stream{unacked: make([]message, 3), offered: 2}}
		for _, err := range slices.DeleteFunc([]error{helloErr, welcomeErr, l.receive(b, 0)}, func(err error) bool { return err == nil || err == errGoodbye }) {
			require.ErrorIs(t, err, protocol.ErrMalformed)
		}
		require.NotEmpty(t, l.unacked, "a message was acknowledged before it was sent")
	})
}
