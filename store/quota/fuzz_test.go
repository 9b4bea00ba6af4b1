package quota

import (
	"bytes"
	"reflect"
	"slices"
	"testing"
)

// allVersions returns every version, oldest first. There is no version 2.
func allVersions() []Version {
	all := []Version{VersionInitial}
	for v := VersionCallers; v <= VersionLatest; v++ {
		all = append(all, v)
	}
	return all
}

// limitsAt returns one limit of each kind and option that a version supports.
func limitsAt(v Version) []Limit {
	hour := Period{Hour, "UTC"}
	limits := []Limit{windowLimit("", 300, 60), windowLimit("GET /x", 500, 1)}
	if v >= VersionCallers {
		limits = append(limits, byIP(500), Limit{Max: 900, Period: hour, Shadow: true, Alerts: []uint8{1}},
			Limit{Endpoint: "fixed", Max: 50, ResetSeconds: 1, Fixed: true})
	}
	if v >= VersionCommonLeases {
		limits = append(limits, Limit{Max: 900, Period: hour, Regions: []RegionShare{{"eu", 1}, {"us", 2}}},
			Limit{Endpoint: "meter", Max: MeterMax, Period: hour, Meter: true})
	}
	if v >= VersionCaps {
		limits = append(limits, Limit{Max: 10, ResetSeconds: 1, Burst: 20, AdmittedOnly: true}, BalanceLimit(Period{Month, "UTC"}, 5),
			Limit{Max: 100, Period: hour, By: ByConsumer, MaxCallers: 9, AfterAuth: true, AdmittedOnly: true, ThenPrepaid: true},
			Limit{Endpoint: TargetEndpoint("provider"), Max: 900, Period: hour, AdmittedOnly: true})
	}
	return limits
}

// busyAt returns a state with the limits of limitsAt, and with requests, leases and reservations on them.
func busyAt(tb testing.TB, v Version) *State {
	s := NewState()
	s.Upgrade(v)
	s.SetMembers(3)
	s.Advance(500_000 * 3_600_000)
	if v >= VersionCommonLeases {
		s.ApplyRegions(&RegionEntry{Self: "eu", Linked: []string{"us"}})
	}
	s.SetLimits("d", limitsAt(v), "")
	for _, end := range ends(s) {
		s.SetEnd(end)
	}
	if v >= VersionCaps {
		if _, err := s.TopUp("d", "alice", TopUp{ID: "first", Amount: 1000}); err != nil {
			tb.Fatal(err)
		}
	}
	s.BeginBatches(Params{LeaseMillis: 100, MinLease: 1})
	s.Apply(batchOnAll(s, 1))
	return s
}

// batchOnAll returns a batch that uses every rule of the API "d".
func batchOnAll(s *State, incarnation uint64) *Batch {
	b := &Batch{Node: "n1", Incarnation: incarnation, Seq: 1, Version: s.version}
	for _, r := range s.Rules("d") {
		id := ID{Rule: r.ID}
		if r.By != ByAll {
			id.Caller = DigestOf(r.Seed, []byte("alice"))
		}
		b.Takes = append(b.Takes, Take{N: 3, Units: 1, Reserve: s.version >= VersionCallers, Items: []Item{{ID: id}}})
		b.Reports = append(b.Reports, Report{Counter: id, Want: 10})
		if s.version >= VersionCaps && r.By != ByAll {
			b.Bulks = append(b.Bulks, BulkReport{Rule: r.ID, Want: 9})
		}
	}
	return b
}

// FuzzDecodeBatch checks that a batch that any version accepts can be applied, and survives a round trip.
func FuzzDecodeBatch(f *testing.F) {
	for _, v := range allVersions() {
		b := batchOnAll(busyAt(f, v), 2).Append(nil)
		if _, err := DecodeBatch(b, v); err != nil {
			f.Fatalf("version %d: %v", v, err)
		}
		f.Add(b, uint8(v))
	}
	f.Add((&Batch{Node: "n1", Incarnation: 2, Seq: 1, Version: VersionCaps, Bulks: []BulkReport{{Rule: 3, Want: 9, Uses: []BulkUse{{Caller: Digest{1}, Units: 2}}}}}).Append(nil), uint8(VersionCaps))
	f.Fuzz(func(t *testing.T, b []byte, version uint8) {
		v := Version(version)
		if !slices.Contains(allVersions(), v) {
			return
		}
		batch, err := DecodeBatch(b, v)
		if err != nil {
			return
		}
		busyAt(t, v).Apply(batch) // must not panic
		again, err := DecodeBatch(batch.Append(nil), v)
		if err != nil || !reflect.DeepEqual(batch, again) {
			t.Fatalf("%+v\nbecame %+v, %v", batch, again, err)
		}
	})
}

// FuzzDecodeState checks that a snapshot that any version accepts survives a round trip, and can apply a batch.
func FuzzDecodeState(f *testing.F) {
	for _, v := range allVersions() {
		b := busyAt(f, v).Append(nil)
		if _, err := DecodeState(b, v); err != nil {
			f.Fatalf("version %d: %v", v, err)
		}
		f.Add(b, uint8(v))
	}
	f.Fuzz(func(t *testing.T, b []byte, version uint8) {
		v := Version(version)
		if !slices.Contains(allVersions(), v) {
			return
		}
		s, err := DecodeState(b, v)
		if err != nil {
			return
		}
		encoded := s.Append(nil)
		again, err := DecodeState(encoded, v)
		if err != nil || !bytes.Equal(again.Append(nil), encoded) {
			t.Fatalf("the state doesn't survive being encoded as %x: %v", encoded, err)
		}
		s.Advance(s.Now() + 1)
		s.Apply(batchOnAll(s, 1<<62)) // must not panic
	})
}
