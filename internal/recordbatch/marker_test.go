package recordbatch

import (
	"bytes"
	"errors"
	"testing"
)

func TestMarkerMatchesKafka(t *testing.T) {
	ours := BuildMarker(Marker{Commit: true, CoordinatorEpoch: 5}, 42, 3, 1_700_000_000_500)
	golden := readFile(t, "kafka", "commit-marker.batch")
	h, err := ParseHeader(golden)
	if err != nil {
		t.Fatal(err)
	}
	SetBaseOffset(ours, h.BaseOffset)
	SetLeaderEpoch(ours, h.LeaderEpoch)
	if !bytes.Equal(ours, golden) {
		t.Fatalf("ours\n%x\nKafka's\n%x", ours, golden)
	}
	if m, err := ParseMarker(golden); err != nil || m != (Marker{Commit: true, CoordinatorEpoch: 5}) {
		t.Fatalf("%+v, %v", m, err)
	}
}

func TestParseMarkerRejectsInvalid(t *testing.T) {
	control := func(o FinishOptions, key, value []byte) []byte {
		o.Control, o.BaseSequence = true, NoSequence
		return mustBuild(t, []testRecord{{key: key, value: value}}, o)
	}
	of := FinishOptions{ProducerID: 1, Transactional: true}
	marker := BuildMarker(Marker{}, 1, 0, 1)
	empty, _, err := Filter(marker, nil, func(*Record) bool { return false }, FilterOptions{KeepEmpty: true})
	if err != nil {
		t.Fatal(err)
	}
	for name, b := range map[string][]byte{
		"data":            mustBuild(t, plainRecords(1), of),
		"no producer":     control(FinishOptions{ProducerID: NoProducerID, Transactional: true}, make([]byte, 4), make([]byte, 6)),
		"not of one":      control(FinishOptions{ProducerID: 1}, make([]byte, 4), make([]byte, 6)),
		"no key":          control(of, nil, make([]byte, 6)),
		"a short key":     control(of, make([]byte, 3), make([]byte, 6)),
		"a short value":   control(of, make([]byte, 4), make([]byte, 5)),
		"a leader change": control(of, []byte{0, 0, 0, 2}, make([]byte, 6)),
		"key version -1":  control(of, []byte{255, 255, 0, 0}, make([]byte, 6)),
		"value version":   control(of, make([]byte, 4), []byte{255, 255, 0, 0, 0, 0}),
		"emptied":         empty,
	} {
		if _, err := ParseMarker(b); !errors.Is(err, ErrInvalidRecord) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := ParseMarker(marker[:len(marker)-1]); !errors.Is(err, ErrCorrupt) {
		t.Error(err)
	}
}

func FuzzMarker(f *testing.F) {
	f.Add(true, int32(5), int64(42), int16(3), int64(1_700_000_000_500), []byte{})
	f.Add(false, int32(-1), int64(0), int16(0), int64(-1), BuildMarker(Marker{}, 1, 0, 1))
	f.Fuzz(func(t *testing.T, commit bool, coordinatorEpoch int32, id int64, epoch int16, now int64, other []byte) {
		if id >= 0 && epoch >= 0 {
			want := Marker{commit, coordinatorEpoch}
			b := BuildMarker(want, id, epoch, now)
			h, err := Verify(b)
			if err != nil || h.ProducerID != id || h.ProducerEpoch != epoch || h.BaseSequence != NoSequence || h.MaxTimestamp != now {
				t.Fatalf("%+v, %v", h, err)
			}
			if got, err := ParseMarker(b); err != nil || got != want {
				t.Fatalf("%+v, want %+v, %v", got, want, err)
			}
		}
		for _, b := range [][]byte{other, fitted(other)} {
			if _, err := ParseMarker(b); err != nil && !known(err) {
				t.Fatal(err)
			}
		}
	})
}
