package multiraft

import (
	"bytes"
	"encoding/hex"
	"errors"
	"net"
	"reflect"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store"
)

// The on-disk formats, and the formats that all replicas must decode identically, never change.
func TestFormatsDoNotChange(t *testing.T) {
	t.Parallel()
	entry := pb.Entry{Term: 300, Index: 7, Type: pb.EncodedEntry, Key: 5, ClientID: 6, SeriesID: 7, RespondedTo: 8,
		Cmd: (&command{kind: kindAppend, partition: 0x0102030405060708, epoch: 9, nowMillis: 10, batch: []byte("batch")}).appendTo([]byte{0})}
	split, err := payloadOf(partitionShard, &entry)
	n := len(entry.Cmd) - len(split.Payload)
	if err != nil || split.Partition != 0x0102030405060708 || string(entry.Cmd[n:]) != "batch" {
		t.Fatalf("the log keeps %q of the command", entry.Cmd[:n])
	}
	expecting := (&AppendCommand{Partition: 3, Batch: []byte{0xff}, Update: &storetype.UpdateConditions{Last: &storetype.LastRecord{Offset: 6, Newest: 8}}}).command()
	for _, tt := range []struct {
		what string
		got  []byte
		want string
	}{
		{"append", (&command{kind: kindAppend, partition: 3, epoch: 4, nowMillis: 5, batch: []byte{0xff}}).appendTo(nil),
			"0101" + "0000000000000003" + "00000004" + "0000000000000005" + "ff"},
		{"create partition", (&command{kind: kindCreatePartition, partition: 3}).appendTo(nil), "0201" + "0000000000000003"},
		{"drop partition", (&command{kind: kindDropPartition, partition: 3}).appendTo(nil), "0301" + "0000000000000003"},
		{"trim", (&command{kind: kindTrim, partition: 3, offset: 6}).appendTo(nil), "0401" + "0000000000000003" + "0000000000000006"},
		{"barrier", (&command{kind: kindBarrier}).appendTo(nil), "0501"},
		{"append of a transaction", (&command{kind: kindTransaction, partition: 3, epoch: 4, nowMillis: 5, ended: 6, newEpoch: true, batch: []byte{0xff}}).appendTo(nil),
			"0701" + "0000000000000003" + "00000004" + "0000000000000005" + "0000000000000006" + "01" + "ff"},
		{"create table", (&command{kind: kindCreateTable, partition: 3}).appendTo(nil), "0801" + "0000000000000003"},
		{"append of an update", (&command{kind: kindUpdate, partition: 3, epoch: 4, nowMillis: 5, ended: 6, newEpoch: true, producer: 7, producerEpoch: 8,
			conditions: []byte{0xee}, batch: []byte{0xff}}).appendTo(nil),
			"0901" + "0000000000000003" + "00000004" + "0000000000000005" + "0000000000000006" + "01" + "0000000000000007" + "0008" + "00000001" + "ee" + "ff"},
		{"append that expects the last record", expecting.appendTo(nil),
			"0901" + "0000000000000003" + "00000000" + "0000000000000000" + "0000000000000000" + "02" + "0000000000000000" + "0000" + "00000005" + "0102070900" + "ff"},
		{"share step", (&command{kind: kindShare, partition: 3, epoch: 4, step: store.EncodeStep("g", queue.Write{Sequence: 5, Clear: true,
			Holds: []queue.Hold{{ID: 6, Owner: queue.Owner{ProducerID: 7, Epoch: 8}}},
			Ops:   []queue.Op{{Key: []byte{0}, Value: []byte{0xee}}, {Key: []byte{1}}}})[0]}).appendTo(nil),
			"0a01" + "0000000000000003" + "00000004" + "0167" + "000000" + "0501" + "01060708" + "010001ee" + "010100"},
		{"one-phase commit", (&command{kind: kindCommit, epoch: 4, nowMillis: 5, commit: &storetype.ShardCommit{Slot: storetype.Slot{Node: 1, Number: 2},
			Sequence: storetype.Sequence{3, 4, 5}, Holds: []storetype.CommitHold{{Partition: 6, Group: "g", ID: 7}},
			Parts: []storetype.CommitPart{{Partition: 8, Batch: []byte{0xff}}, {Partition: 9, Conditions: new(storetype.UpdateConditions)}}}}).appendTo(nil),
			"0b01" + "00000004" + "0000000000000005" + "0102" + "030405" + "00" + "01" + "06016707" + "02" + "080100" + "090003010000" + "ff"},
		{"fence", (&command{kind: kindFence, epoch: 7}).appendTo(nil), "0601" + "00000007"},
		{"log entry", appendLogHead(nil, &entry, n), "01" + "ac02" + "02" + "05" + "06" + "07" + "08" +
			"00" + "0101" + "0102030405060708" + "00000009" + "000000000000000a"},
		{"Raft state", encodeRaftState(pb.State{Term: 300, Vote: 2, Commit: 3}), "01" + "ac02" + "02" + "03"},
	} {
		if got := hex.EncodeToString(tt.got); got != tt.want {
			t.Errorf("%s: %s, want %s", tt.what, got, tt.want)
		}
	}
	back, err := decodeLogHead(store.LogEntry{Index: 7, Head: appendLogHead(nil, &entry, n), Payload: entry.Cmd[n:]})
	if err != nil || !reflect.DeepEqual(back, entry) {
		t.Errorf("%+v came back as %+v, %v", entry, back, err)
	}
}

// A command from a newer version stops a replica, whereas a malformed command is only rejected.
func TestDecodeCommandOfNewerVersion(t *testing.T) {
	t.Parallel()
	for _, b := range [][]byte{{12, 1}, {0, 1}, {1, 2, 0}, {99, 99}, append(append([]byte{7, 1}, make([]byte, 28)...), 2, 0)} {
		if _, err := decodeCommand(b); !errors.Is(err, ErrUnknownCommand) {
			t.Errorf("%x: %v", b, err)
		}
	}
	for _, b := range [][]byte{nil, {1}, {2, 1, 0}, {5, 1, 0}, {6, 1, 0}, {4, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1}} {
		if _, err := decodeCommand(b); !errors.Is(err, ErrBadFrame) {
			t.Errorf("%x: %v", b, err)
		}
	}
}

// For rolling upgrades, this build must understand a newer build's hello, and negotiate its own
// version if the newer build still supports it.
func TestHandshakeWithNewerBuilds(t *testing.T) {
	t.Parallel()
	if v := (versions{2, 4}).common(versions{3, 5}); v != 4 {
		t.Errorf("2 to 4 and 3 to 5 speak %d", v)
	}
	b := startTransport(t, TransportConfig{NodeID: 2, ClusterID: "c"})
	const rest = "03" + "000000d2" + "0000000000000007" + "0163" + "03683a31" // calls, 210, node 7, "c", "h:1"
	own := newHello(purposeCalls, Peer{Node: 7, ClusterID: "c", Addr: "h:1"})
	if got := hex.EncodeToString(own.append(nil)); got != "0003"+rest+"0004" {
		t.Errorf("the hello is %s", got)
	}
	for _, tt := range []struct{ what, hello, want string }{
		{"this release", "0003" + rest + "0004", "00" + "0004" + "00" + "0000000000000002" + "0163"},
		{"release 0.7.0", "0003" + rest, "00" + "0003" + "00" + "0000000000000002" + "0163"},
		{"release 0.6.0", "0002" + rest + "0003",
			"01" + "0003" + "22" + hex.EncodeToString([]byte("node 7 runs a release before 0.7.0")) + "0000000000000002" + "0163"},
		{"up to a later one", "0003" + rest + "0005", "00" + "0004" + "00" + "0000000000000002" + "0163"},
		{"fields that are not known", "0003" + rest + "0005" + "ffff", "00" + "0004" + "00" + "0000000000000002" + "0163"},
		{"later ones only", "0005" + rest + "0006",
			"01" + "0000" + "43" + hex.EncodeToString([]byte("this node speaks versions 3 to 4 of the nodes' protocol, not 5 to 6")) + "0000000000000002" + "0163"},
	} {
		c, err := net.Dial("tcp", b.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		hello, err := hex.DecodeString(tt.hello)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := c.Write([]byte(preamble)); err != nil {
			t.Fatal(err)
		}
		if err := writeFrame(c, frameHello, new(net.Buffers), hello); err != nil {
			t.Fatal(err)
		}
		if err := readPreamble(c); err != nil {
			t.Fatal(err)
		}
		welcome, err := readFrame(c, frameWelcome, maxHelloBytes)
		if got := hex.EncodeToString(welcome); err != nil || got != tt.want {
			t.Errorf("%s: welcomed with %s, %v; want %s", tt.what, got, err, tt.want)
		}
	}
}

func FuzzCommand(f *testing.F) {
	for kind := kindAppend; kind <= kindCommit; kind++ {
		f.Add((&command{kind: kind, partition: 1, epoch: 2, nowMillis: 3, offset: 4, ended: 5, newEpoch: true, batch: []byte("b"),
			producer: 6, producerEpoch: 7, conditions: []byte("c"), step: []byte("r")}).appendTo(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeCommand(b)
		if err == nil && !bytes.Equal(c.appendTo(nil), b) {
			t.Fatalf("%x became %+v", b, c)
		}
	})
}

func FuzzLogHead(f *testing.F) {
	f.Add(appendLogHead(nil, &pb.Entry{Term: 1, Type: pb.EncodedEntry, Cmd: []byte("c")}, 1))
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := decodeLogHead(store.LogEntry{Index: base.RaftIndex(1), Head: b})
		if err != nil {
			return
		}
		again, err := decodeLogHead(store.LogEntry{Index: 1, Head: appendLogHead(nil, &e, len(e.Cmd))})
		if err != nil || !reflect.DeepEqual(again, e) {
			t.Fatalf("%+v became %+v, %v", e, again, err)
		}
	})
}
