package quota

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"math"

	"github.com/tidwall/btree"

	"github.com/tollgate/tollgate/store/wire"
)

// The state's encoding is canonical, so equal states have equal bytes. See codec.go for u and s. In feature level 1:
//
//	state    now:u entries:u term:u leaseMillis:u longLeaseMillis:u minLease:u members:u lastID:u
//	         owners:u   { owner:s counters:u counter* }
//	         sessions:u { node:s incarnation:u seq:u result }
//	counter  id:u endpoint:s reset:u max:u
//	         start:u windowMax:u used:u lost:u debt:u phase:u drained:u
//	         leases:u { node:s incarnation:u units:u length:u expires:u }
//
// An owner is an API or a product. Later versions are described in rule_codec.go. A session has forgets:u before its
// seq from VersionCallers on, followed by heard:u silent:u from VersionBudgets on.

const maxCount = math.MaxUint32 // a sanity limit on list lengths

// Snapshot is an immutable view of a State, which can be read while the state keeps changing.
type Snapshot struct {
	version    Version
	head       []byte // the encoding of everything that precedes the APIs
	terms      terms
	owners     *btree.Map[string, *ownerRules]
	sessions   map[string]session
	signatures *btree.Map[string, *apiSignatures]
	retired    map[uint64]*rule
	ended      *btree.BTreeG[*ended]
	balances   balances
}

// Snapshot captures the current state. It copies only the sessions; counters are copied on write.
func (s *State) Snapshot() *Snapshot {
	snapshot := s.view(s.owners.Copy(), s.signatures.apis.Copy())
	snapshot.retired = maps.Clone(s.retired)
	snapshot.ended = s.ended.Copy()
	snapshot.balances.accounts = s.balances.accounts.Copy()
	snapshot.balances.books = s.balances.books.Copy()
	s.epoch++
	return snapshot
}

// view returns a Snapshot that is valid only until the state changes.
func (s *State) view(owners *btree.Map[string, *ownerRules], signatures *btree.Map[string, *apiSignatures]) *Snapshot {
	v := &Snapshot{
		version:    s.version,
		terms:      s.terms,
		owners:     owners,
		signatures: signatures,
		retired:    s.retired,
		ended:      s.ended,
		balances:   s.balances,
		sessions:   make(map[string]session, len(s.sessions)),
	}

	v.head = wire.AppendUints(nil, uint64(s.now), s.entries, s.terms.latest,
		uint64(s.params.LeaseMillis), uint64(s.params.LongLeaseMillis), uint64(s.params.MinLease),
		uint64(s.members), s.lastID)
	if s.version >= VersionCallers {
		v.head = wire.AppendUints(v.head, uint64(s.windowID), s.forgets)
	}
	if s.version >= VersionCommonLeases {
		v.head = wire.AppendUints(v.head, uint64(s.recorded))
		v.head = s.regions.append(v.head, s.version)
	}
	v.head = wire.AppendUints(v.head, uint64(owners.Len()))

	for node, ses := range s.sessions {
		v.sessions[node] = *ses
	}
	return v
}

// Append appends the state's canonical encoding, as used for snapshots and digests.
func (s *State) Append(b []byte) []byte {
	buf := bytes.NewBuffer(b)
	_, _ = s.view(&s.owners, &s.signatures.apis).WriteTo(buf) // a bytes.Buffer never fails
	return buf.Bytes()
}

// chunkBytes is the size of each write, in bytes.
const chunkBytes = 32 << 10

// chunkWriter buffers an encoding and writes it in pieces.
type chunkWriter struct {
	w       io.Writer
	b       []byte
	written int64
	err     error
}

// flush writes the buffer if its length has reached the given minimum. It returns false once a write has
// failed.
func (c *chunkWriter) flush(minBytes int) bool {
	if c.err == nil && len(c.b) >= minBytes {
		var n int
		n, c.err = c.w.Write(c.b)
		c.written = c.written + int64(n)
		c.b = c.b[:0]
	}
	return c.err == nil
}

// WriteTo writes the canonical encoding.
func (s *Snapshot) WriteTo(w io.Writer) (int64, error) {
	c := &chunkWriter{w: w, b: append(make([]byte, 0, 2*chunkBytes), s.head...)}
	s.owners.Scan(func(owner string, deployed *ownerRules) bool {
		c.b = wire.AppendString(c.b, owner)
		c.b = wire.AppendUints(c.b, uint64(len(deployed.rules)))
		for _, r := range deployed.rules {
			if s.version >= VersionCallers {
				r.append(c, &s.terms, s.version)
			} else {
				c.b = r.total.appendV1(c.b, &s.terms)
			}
			if !c.flush(chunkBytes) {
				return false
			}
		}
		return true
	})

	c.b = wire.AppendUints(c.b, uint64(len(s.sessions)))
	for _, node := range sortedKeys(s.sessions) {
		ses := s.sessions[node]
		c.b = wire.AppendString(c.b, node)
		c.b = wire.AppendUints(c.b, ses.incarnation)
		if s.version >= VersionCallers {
			c.b = wire.AppendUints(c.b, ses.forgets)
		}
		if s.version >= VersionBudgets {
			c.b = wire.AppendUints(c.b, uint64(ses.heard), bit(ses.silent))
		}
		c.b = ses.result.Append(wire.AppendUints(c.b, ses.seq))
		if !c.flush(chunkBytes) {
			break
		}
	}

	if s.version >= VersionCallers {
		appendSignatures(c, s.signatures)
	}
	if s.version >= VersionCommonLeases {
		s.appendEnded(c)
	}
	if s.version >= VersionCaps {
		s.balances.append(c, s.version)
	}

	c.flush(1)
	return c.written, c.err
}

// DecodeState decodes the output of State.Append for a state of version v.
func DecodeState(b []byte, v Version) (*State, error) {
	r := reader{wire.NewReader(b)}
	s := NewState()
	s.version = v

	s.now = r.time("now")
	s.entries = r.number("entries")
	s.terms.latest = r.number("term")
	s.params = Params{
		LeaseMillis:     uint32(r.Uint("lease", 0, math.MaxUint32)),
		LongLeaseMillis: uint32(r.Uint("long lease", 0, math.MaxUint32)),
		MinLease:        uint32(r.Uint("smallest lease", 0, math.MaxUint32)),
	}
	s.members = int(r.Uint("members", 0, math.MaxInt32))
	s.lastID = r.Uint("last ID", 0, maxRule)
	if v >= VersionCallers {
		s.windowID = r.time("serial")
		s.forgets = r.number("forgets")
	}
	if v >= VersionCommonLeases {
		s.recorded = r.time("recorded")
		r.regions(&s.regions, v)
	}

	r.owners(s)
	r.sessions(s)
	if v >= VersionCallers {
		r.signatures(s)
	}
	if v >= VersionCommonLeases {
		r.ended(s)
	}
	if v >= VersionCaps {
		r.balances(&s.balances, v)
	}

	if err := r.Done(); err != nil {
		return nil, fmt.Errorf("quota state: %w", err)
	}
	return s, nil
}

func (r reader) owners(s *State) {
	previous := ""
	for i := range r.Uint("number of domains", 0, maxCount) {
		if r.Err() != nil {
			break
		}
		owner := r.String("domain", 0, maxOwnerBytes)
		deployed := &ownerRules{rules: wire.List(r.Reader, "rules", maxCount, func() *rule { return r.rule(s) })}
		known := len(s.rules)
		if r.Err() != nil {
			break
		}

		s.addOwner(owner, deployed)
		outOfOrder := i > 0 && owner <= previous
		if outOfOrder || len(s.rules) != known+len(deployed.rules) {
			r.Fail("API %q does not come after %q, or has a duplicate counter", owner, previous)
		}
		previous = owner
	}
}

func (r reader) sessions(s *State) {
	for range r.Uint("number of sessions", 0, maxCount) {
		if r.Err() != nil {
			break
		}

		node := r.String("node", 0, maxNodeBytes)
		ses := &session{incarnation: r.number("incarnation")}
		if s.version >= VersionCallers {
			ses.forgets = r.number("forgets")
		}
		if s.version >= VersionBudgets {
			ses.heard = r.time("heard")
			ses.silent = r.flag("silent")
		}
		ses.seq = r.number("seq")
		ses.result = r.result()
		s.sessions[node] = ses
	}
}
