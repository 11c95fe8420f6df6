package multiraft

import (
	"testing"
	"time"
)

// A limit set on a running node takes effect on both the sender and the receiver.
func TestSnapshotLimits(t *testing.T) {
	t.Parallel()
	const limit = 16 << 20
	for name, set := range map[string]func(from, to *Transport){
		"out": func(from, _ *Transport) { from.SetSnapshotLimits(limit, 0) },
		"in":  func(_, to *Transport) { to.SetSnapshotLimits(0, limit) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := startShards(t, TransportConfig{NodeID: 1, ClusterID: "c"})
			b := startShards(t, TransportConfig{NodeID: 2, ClusterID: "c"})
			set(a.t, b.t)
			a.fill(t, 16, 40, 200_000)
			_, chunk := a.prepareSnapshot(t, 16)
			c, err := a.GetSnapshotConnection(t.Context(), b.t.Addr())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			begin := time.Now()
			if err := c.SendChunk(chunk); err != nil {
				t.Fatal(err)
			}
			<-b.chunks
			least := 8_000_000*time.Second/limit - 2*limiterBurst
			if took := time.Since(begin); took < least {
				t.Errorf("8 MB took %v, at the limit %v", took, least)
			}
		})
	}
}

// A limit cannot exceed the configured send rate, or be so low that a transfer looks like a dead
// connection.
func TestSetSnapshotLimits(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ most, out, in, wantOut, wantIn int64 }{
		{0, 0, 0, 0, 0},
		{0, 5 << 20, 6 << 20, 5 << 20, 6 << 20},
		{0, 1, 1, ThrottleMin, ThrottleMin},
		{4 << 20, 0, 0, 4 << 20, 0},
		{4 << 20, 5 << 20, 5 << 20, 4 << 20, 5 << 20},
		{1000, 1, 0, 1000, 0},
	} {
		tr, err := NewTransport(TransportConfig{NodeID: 1, ClusterID: "c", ListenAddr: "127.0.0.1:0", SnapshotBytesPerSecond: tt.most})
		if err != nil {
			t.Fatal(err)
		}
		tr.SetSnapshotLimits(tt.out, tt.in)
		if out, in := tr.SnapshotLimits(); out != tt.wantOut || in != tt.wantIn {
			t.Errorf("%+v: got %d and %d", tt, out, in)
		}
		tr.Close()
	}
}
