package store

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"

	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/slots"
	"github.com/tollgate/tollgate/store/wire"
)

// The first byte of a snapshot. Level1 snapshots keep the encoding that predates feature levels.
const (
	stateWithoutLevel = 1
	stateWithLevel    = 2
)

// snapshot is a point-in-time copy of the state, which can be written while the state keeps changing.
type snapshot struct {
	applied    uint64
	level      FeatureLevel
	clusterID  string
	generation uint64
	members    map[string]Member
	catalog    *catalog.State
	quota      *quota.Snapshot
	slots      *slots.State
	usageSent  UsageSent
	pieces     *assembly
	audit      []Audit
	restoring  *restoring
	sealed     sealed
	secrets    Secrets
	changeSets changeSets
}

// snapshot returns a copy of the state. It is cheap, because everything but the member list is copy-on-write.
func (s *state) snapshot() *snapshot {
	return &snapshot{
		applied:    s.applied,
		level:      s.level,
		clusterID:  s.clusterID,
		generation: s.generation,
		members:    maps.Clone(s.members),
		catalog:    s.catalog.Clone(),
		quota:      s.quota.Snapshot(),
		slots:      s.slots.Clone(),
		usageSent:  s.usageSent,
		pieces:     s.pieces,
		audit:      retainedAudit(s.audit),
		restoring:  s.restoring,
		sealed:     s.sealed.copy(),
		secrets:    s.secrets,
		changeSets: s.changeSets,
	}
}

// WriteTo implements io.WriterTo. The encoding is canonical, so equal states produce identical bytes. Each
// part is encoded twice, first to find its length, which avoids buffering it.
//
//	version:byte(1) applied:u clusterID:s           at Level1
//	version:byte(2) level:u applied:u clusterID:s   at later levels
//	                [ generation:u since level 3 ]
//	members:u { id:s admin:s proxy:s } catalog:s quota:s [ consumers:s histories:s audit:s restoring:s since level 3 ]
//	                [ sealed:s since level 5 ] [ slots:s usageSent:s since level 6 ] [ secrets:s since level 7 ]
//	                [ changeSets:s since level 8 ] [ pieces ]
//	pieces: term:u firstIndex:u total:u bytes:s, only while a large change is being assembled
func (s *snapshot) WriteTo(w io.Writer) (int64, error) {
	b := []byte{stateWithoutLevel}
	if s.level > Level1 {
		b = wire.AppendUints([]byte{stateWithLevel}, uint64(s.level))
	}
	b = wire.AppendUints(b, s.applied)
	b = wire.AppendString(b, s.clusterID)
	if s.level >= Level3 {
		b = wire.AppendUints(b, s.generation)
	}

	b = wire.AppendUints(b, uint64(len(s.members)))
	for _, id := range slices.Sorted(maps.Keys(s.members)) {
		m := s.members[id]
		b = wire.AppendString(b, m.ID)
		b = wire.AppendString(b, m.AdminAddress)
		b = wire.AppendString(b, m.ProxyAddress)
	}

	var written int64
	parts := []io.WriterTo{s.catalog, s.quota}
	if s.level >= Level3 {
		parts = append(parts,
			s.catalog.ConsumersPart(s.level >= Level6),
			s.catalog.HistoriesPart(s.level >= Level6),
			auditPart{s.audit, s.level},
			s.restoring,
		)
	}
	if s.level >= Level5 {
		parts = append(parts, s.sealed)
	}
	if s.level >= Level6 {
		parts = append(parts, s.slots, s.usageSent)
	}
	if s.level >= Level7 {
		parts = append(parts, s.secrets)
	}
	if s.level >= Level8 {
		parts = append(parts, s.changeSets)
	}

	for _, part := range parts {
		length, _ := part.WriteTo(io.Discard)
		b = wire.AppendUints(b, uint64(length))
		n, err := w.Write(b)
		written += int64(n)
		if err != nil {
			return written, err
		}

		m, err := part.WriteTo(w)
		written += m
		if err != nil {
			return written, err
		}
		b = b[:0]
	}

	if a := s.pieces; a != nil {
		b = wire.AppendUints(b, a.term)
		b = wire.AppendUints(b, a.firstIndex)
		b = wire.AppendUints(b, a.total)
		b = wire.AppendString(b, a.bytes)
	}
	n, err := w.Write(b)
	return written + int64(n), err
}

// append appends the canonical encoding of the state.
func (s *state) append(b []byte) []byte {
	buf := bytes.NewBuffer(b)
	_, _ = s.snapshot().WriteTo(buf) // writing to a buffer never fails
	return buf.Bytes()
}

// decodeState is the inverse of state.append.
func decodeState(b []byte) (state, error) {
	s := newState()
	if len(b) == 0 || (b[0] != stateWithoutLevel && b[0] != stateWithLevel) {
		return state{}, fmt.Errorf("this node reads versions %d and %d", stateWithoutLevel, stateWithLevel)
	}

	r := wire.NewReader(b[1:])
	if b[0] == stateWithLevel {
		s.level = FeatureLevel(r.Uint("rules", uint64(Level1)+1, math.MaxUint32))
		if r.Err() == nil && !KnownLevels().Has(s.level) {
			return state{}, &unknownLevelError{"the snapshot", s.level}
		}
	}

	const maxLength = math.MaxInt32 // a sanity check that real lengths never reach
	s.applied = r.Uint("applied", 0, math.MaxUint64)
	s.clusterID = r.String("cluster ID", 0, maxAddressBytes)
	if s.level >= Level3 {
		s.generation = r.Uint("generation", 0, math.MaxUint64)
	}

	for range r.Uint("number of members", 0, maxLength) {
		m := Member{
			ID:           r.String("ID", 0, maxAddressBytes),
			AdminAddress: r.String("admin address", 0, maxAddressBytes),
			ProxyAddress: r.String("proxy address", 0, maxAddressBytes),
		}
		if r.Err() != nil {
			break
		}
		s.members[m.ID] = m
	}

	// A part stays nil if the snapshot's feature level doesn't have it.
	part := func(name string, since FeatureLevel) []byte {
		if s.level < since {
			return nil
		}
		return r.Bytes(name, 0, maxLength)
	}
	entries := part("catalogue", Level1)
	quotas := part("quotas", Level1)
	consumers := part("consumers", Level3)
	histories := part("histories", Level3)
	audit := part("audit", Level3)
	restoring := part("restoring", Level3)
	sealed := part("sealed", Level5)
	inFlight := part("places", Level6)
	sent := part("usage sent", Level6)
	secrets := part("secrets", Level7)
	staged := part("change sets", Level8)
	if r.Left() {
		s.pieces = decodeAssembly(r)
	}
	if err := r.Done(); err != nil {
		return state{}, err
	}

	var err error
	if s.catalog, err = catalog.DecodeState(entries); err != nil {
		return state{}, err
	}
	if consumers != nil {
		if err := s.catalog.DecodeConsumers(consumers, s.level >= Level6); err != nil {
			return state{}, err
		}
		if err := s.catalog.DecodeHistories(histories, s.level >= Level6); err != nil {
			return state{}, err
		}
		if s.audit, err = decodeAudit(audit, s.level); err != nil {
			return state{}, err
		}
		if s.restoring, err = decodeRestoring(restoring); err != nil {
			return state{}, err
		}
	}

	if sealed != nil {
		if s.sealed, err = decodeSealed(sealed); err != nil {
			return state{}, err
		}
	}
	if secrets != nil {
		if s.secrets, err = decodeSecrets(secrets); err != nil {
			return state{}, err
		}
	}
	if staged != nil {
		if s.changeSets, err = decodeChangeSets(staged); err != nil {
			return state{}, err
		}
	}

	if s.quota, err = quota.DecodeState(quotas, s.level.quotas()); err != nil {
		return state{}, err
	}
	if inFlight != nil {
		if s.slots, err = slots.Decode(inFlight); err != nil {
			return state{}, err
		}
		r := wire.NewReader(sent)
		s.usageSent = readUsageSent(r)
		if r.Done() != nil {
			return state{}, r.Done()
		}
	}
	return s, nil
}
