package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"

	"github.com/klauspost/compress/zstd"

	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/quota"
	"github.com/tollgate/tollgate/store/wire"
)

// The encodings of this package are made of:
//
//	uint        uvarint, in as few bytes as it takes
//	string      length uint | bytes
//	document    string, not empty | 00 size uint packed string: of size bytes
//	            once it is decompressed (zstd)
//	conditions  n uint | n × condition
//	            n + 2^20 uint | singleUse uint | n × condition, where it is not 0
//	            n + 2^21 (or + 2^20) uint | singleUse uint if it is not 0 | k uint |
//	            k × ( public URL string ) | n × condition, where there are any
//	            n + 2^22 (and the others) uint | what the others say | offer | n × condition,
//	            of a product
//	offer       k uint | k × ( API string ) | issuer string | claim string
//	condition   endpoint string | max uint | resetSeconds uint
//	            endpoint string | 00 (no max is) | max uint | resetSeconds uint | unit uint |
//	            zone string | by string | flags uint (1 shadow, 2 afterAuth, 4 fixed) |
//	            n uint | n × ( plan string | max uint ), their names rising |
//	            planClaim string | maxCallers uint | alerts string, a byte each, rising |
//	            waitMillis uint | uncounted uint (0 or 1), both with the flag 8 (inFlight) |
//	            k uint | k × ( region string | weight uint ), their names rising | refuseAtEnd uint (0
//	            or 1), all with the flag 32 (regions)
//
// The second form of a condition is of those that the first cannot tell, and came with
// rules 3. A field that comes later gets a bit of the flags, and stands behind the alerts where
// the bit is set, so that all other conditions keep their bytes. Public URLs came with rules 4,
// products, inFlight and regions with rules 6.
//
// Every value has one encoding, so that equal states have equal bytes.

const maxByBytes = 128

func appendLimits(b []byte, list []quota.Limit, singleUse uint32, public []string, offer *config.Offer) []byte {
	n := uint64(len(list))
	if len(public) > 0 {
		n |= flagPublicURLs
	}
	if offer != nil {
		n |= flagOffer
	}
	if singleUse > 0 {
		b = wire.AppendUints(b, n|flagSingleUse, uint64(singleUse))
	} else {
		b = wire.AppendUints(b, n)
	}
	b = appendOffer(appendPublicURLs(b, public), offer)
	for i := range list {
		c := &list[i]
		b = wire.AppendString(b, c.Endpoint)
		if c.IsPlain() {
			b = wire.AppendUints(b, c.Max, uint64(c.ResetSeconds))
			continue
		}
		most := c.Max
		if c.Meter { // flagMeter says the rest
			most = 1
		}
		b = wire.AppendUints(b, 0, most, uint64(c.ResetSeconds), uint64(c.Period.Unit))
		b = wire.AppendString(wire.AppendString(b, c.Period.Zone), string(c.By))
		b = wire.AppendUints(b, flagsOf(c), uint64(len(c.Plans)))
		for _, p := range c.Plans {
			b = wire.AppendUints(wire.AppendString(b, p.Name), p.Max)
		}
		b = wire.AppendUints(wire.AppendString(b, c.PlanClaim), uint64(c.MaxCallers))
		b = wire.AppendString(b, c.Alerts)
		if c.InFlight {
			uncounted := uint64(0)
			if c.Uncounted {
				uncounted = 1
			}
			b = wire.AppendUints(b, uint64(c.Wait), uncounted)
		}
		b = appendRegions(b, c)
	}
	return b
}

// These flags are beyond MaxLimits.
const (
	flagSingleUse  = 1 << 20
	flagPublicURLs = 1 << 21
	flagOffer      = 1 << 22
)

const (
	flagShadow    = 1 << 0
	flagAfterAuth = 1 << 1
	flagFixed     = 1 << 2
	flagInFlight  = 1 << 3
	flagMeter     = 1 << 4
	flagRegions   = 1 << 5
)

func flagsOf(c *quota.Limit) (flags uint64) {
	if c.Shadow {
		flags |= flagShadow
	}
	if c.AfterAuth {
		flags |= flagAfterAuth
	}
	if c.Fixed {
		flags |= flagFixed
	}
	if c.InFlight {
		flags |= flagInFlight
	}
	if c.Meter {
		flags |= flagMeter
	}
	if len(c.Regions) > 0 {
		flags |= flagRegions
	}
	return flags
}

// decoder reads what this package encodes.
type decoder struct{ *wire.Reader }

// document copies: what was decoded must not pin, or change with, the buffer.
func (d *decoder) document() (doc []byte, size int) {
	if d.Next(0) {
		size = int(d.Uint("document size", 1, config.MaxDocumentBytes))
	}
	return append([]byte(nil), d.Bytes("document", 1, config.MaxDocumentBytes)...), size
}

func (d *decoder) limits() (_ []quota.Limit, singleUse uint32, public []string, offer *config.Offer) {
	n := d.Uint("number of conditions", 0, flagOffer|flagPublicURLs|flagSingleUse|config.MaxLimits)
	if n&flagSingleUse != 0 {
		n &^= flagSingleUse
		singleUse = uint32(d.Uint("single use", 1, config.MaxClockSkew))
	}
	if n&flagPublicURLs != 0 {
		n &^= flagPublicURLs
		public = d.publicURLs()
	}
	if n&flagOffer != 0 {
		n &^= flagOffer
		offer = d.offer()
	}
	if n > config.MaxLimits {
		d.Fail("%d conditions, at most %d are allowed", n, config.MaxLimits)
	}
	if n == 0 || d.Err() != nil {
		return nil, singleUse, public, offer
	}
	list := make([]quota.Limit, n)
	for i := range list {
		list[i] = d.limit()
	}
	if d.Err() == nil {
		if err := config.CheckLimits(list); err != nil {
			d.Fail("%v", err)
		}
	}
	return list, singleUse, public, offer
}

func (d *decoder) limit() quota.Limit {
	c := quota.Limit{Endpoint: d.String("endpoint", 0, config.MaxEndpointBytes)}
	if !d.Next(0) {
		c.Max = d.Uint("maxUsageQuota", 1, config.MaxQuota)
		c.ResetSeconds = uint32(d.Uint("resetTimeSeconds", 1, config.MaxResetSeconds))
		return c
	}
	c.Max = d.Uint("maxUsageQuota", 1, config.MaxQuota)
	c.ResetSeconds = uint32(d.Uint("resetTimeSeconds", 0, config.MaxResetSeconds))
	c.Period.Unit = quota.Unit(d.Uint("unit", 0, uint64(quota.Month)))
	c.Period.Zone = d.String("zone", 0, config.MaxZoneBytes)
	c.By = quota.By(d.String("by", 0, maxByBytes))
	flags := d.Uint("flags", 0, flagShadow|flagAfterAuth|flagFixed|flagInFlight|flagMeter|flagRegions)
	c.Shadow, c.AfterAuth, c.Fixed, c.InFlight = flags&flagShadow != 0, flags&flagAfterAuth != 0, flags&flagFixed != 0, flags&flagInFlight != 0
	if c.Meter = flags&flagMeter != 0; c.Meter {
		if c.Max != 1 {
			d.Fail("a meter with the maximum %d", c.Max)
		}
		c.Max = quota.MeterMax
	}
	c.Plans = wire.List(d.Reader, "plans", quota.MaxPlans, func() quota.Plan {
		return quota.Plan{Name: d.String("plan", 1, config.MaxPlanBytes), Max: d.Uint("plan's maximum", 1, config.MaxQuota)}
	})
	c.PlanClaim = d.String("planClaim", 0, config.MaxClaimBytes)
	c.MaxCallers = uint32(d.Uint("maxCallers", 0, quota.MaxMaxCallers))
	if alerts := d.String("alerts", 0, quota.MaxAlerts); alerts != "" {
		c.Alerts = []uint8(alerts)
	}
	if c.InFlight {
		c.Wait, c.Uncounted = uint32(d.Uint("waitMillis", 0, config.MaxWaitMillis)), d.Uint("uncounted", 0, 1) == 1
	}
	if flags&flagRegions != 0 {
		d.regions(&c)
	}
	if d.Err() == nil && c.IsPlain() {
		d.Fail("a plain condition in the form of others")
	}
	return c
}

var errUnused = errors.New("a field is set that this command does not have")

// appendRegions appends what flagRegions announces, if anything.
func appendRegions(b []byte, c *quota.Limit) []byte {
	if len(c.Regions) == 0 {
		return b
	}
	b = wire.AppendUints(b, uint64(len(c.Regions)))
	for _, r := range c.Regions {
		b = wire.AppendUints(wire.AppendString(b, r.Name), uint64(r.Weight))
	}
	reject := uint64(0)
	if c.RejectAtEnd {
		reject = 1
	}
	return wire.AppendUints(b, reject)
}

func (d *decoder) regions(c *quota.Limit) {
	c.Regions = wire.List(d.Reader, "regions", quota.MaxRegions, func() quota.RegionShare {
		return quota.RegionShare{Name: d.String("region", 1, config.MaxRegionBytes), Weight: uint32(d.Uint("region's weight", 1, quota.MaxWeight))}
	})
	if d.Err() == nil && len(c.Regions) == 0 {
		d.Fail("a list of no regions")
	}
	c.RejectAtEnd = d.Uint("refuse at the end", 0, 1) == 1
}

// appendOffer appends the encoding of f. For an API, f is nil, and nothing is appended.
func appendOffer(b []byte, f *config.Offer) []byte {
	if f == nil {
		return b
	}
	b = wire.AppendUints(b, uint64(len(f.APIs)))
	for _, api := range f.APIs {
		b = wire.AppendString(b, api)
	}
	return wire.AppendString(wire.AppendString(b, f.Issuer), f.Claim)
}

func (d *decoder) offer() *config.Offer {
	f := &config.Offer{APIs: wire.List(d.Reader, "APIs", config.MaxProductAPIs, func() string { return d.String("API", 1, config.MaxKeyBytes) })}
	f.Issuer, f.Claim = d.String("issuer", 0, config.MaxIssuerBytes), d.String("claim", 0, config.MaxClaimBytes)
	if err := f.Check(); err != nil && d.Err() == nil {
		d.Fail("%v", err)
	}
	return f
}

// A document is compressed once, by the leader, on its way into the log. From
// there on it stays as it is: in the log, in the state, in snapshots. Applying a
// command neither compresses nor decompresses anything, so replicas agree on the
// bytes whatever version of the codec they have.

// minPacked is the size of a document, in bytes, from which on it is compressed.
const minPacked = 1024

// packWindow bounds what the codec looks back, and so its memory on both sides.
const packWindow = 1 << 20

// Pack compresses the draft of OpPut, where that makes it smaller.
func (c *Command) Pack() {
	d := &c.Draft
	if d.Size != 0 || len(d.Document) < minPacked || len(d.Document) > config.MaxDocumentBytes {
		return
	}
	// An encoder of its own: they are large, and documents are rare.
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(packWindow), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return // never: the options are constant
	}
	defer enc.Close()
	if packed := enc.EncodeAll(d.Document, nil); len(packed) < len(d.Document) {
		d.Document, d.Size = packed, len(d.Document)
	}
}

// JSON is the document as it was saved. It fails only where what is stored was
// damaged, or packed by somebody else.
func (r *Revision) JSON() ([]byte, error) { return unpack(r.Document, r.Size) }

// unpack is a document that is kept as b: of size bytes, or as it is if size is 0.
func unpack(b []byte, size int) ([]byte, error) {
	if size == 0 {
		return b, nil
	}
	dec, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true),
		zstd.WithDecoderMaxMemory(config.MaxDocumentBytes), zstd.WithDecoderMaxWindow(packWindow))
	if err != nil {
		return nil, err
	}
	defer dec.Close()
	doc, err := dec.DecodeAll(b, make([]byte, 0, size))
	if err == nil && len(doc) != size {
		err = fmt.Errorf("it has %d bytes, must have %d", len(doc), size)
	}
	if err != nil {
		return nil, fmt.Errorf("a compressed document: %w", err)
	}
	return doc, nil
}

// appendDocument appends a document, kept as doc, to b.
func appendDocument(b, doc []byte, size int) []byte {
	if size != 0 {
		b = wire.AppendUints(append(b, 0), uint64(size))
	}
	return wire.AppendString(b, doc)
}

// What is deployed of a domain, in the encoding of a state.
const (
	deployedNothing = 0
	deployedDraft   = 1
	deployedOlder   = 2
)

// Append appends the state's encoding to b; equal states have equal ones. Its
// version is the caller's business, who puts it in front.
//
//	state     serial uint | n uint | n × domain, their keys rising
//	domain    key string | name string | endpoints uint | draft revision |
//	          deployed
//	deployed  00 (nothing) | 01 (the draft) | 02 revision (an older one)
//	revision  number uint | serial uint | document | conditions
//
// uint, string, document and conditions are described in wire.go.
func (s *State) Append(b []byte) []byte {
	buf := bytes.NewBuffer(b)
	_, _ = s.WriteTo(buf) // a buffer refuses nothing
	return buf.Bytes()
}

// WriteTo writes the state's encoding to w, a domain at a time.
func (s *State) WriteTo(w io.Writer) (written int64, err error) {
	b := wire.AppendUints(nil, s.serial)
	b = wire.AppendUints(b, uint64(s.domains.Len()))
	flush := func() bool {
		var n int
		n, err = w.Write(b)
		written, b = written+int64(n), b[:0]
		return err == nil
	}
	if !flush() {
		return written, err
	}
	s.domains.Scan(func(_ string, e *Entry) bool {
		b = e.append(b)
		return flush()
	})
	return written, err
}

func (e *Entry) append(b []byte) []byte {
	b = wire.AppendString(b, e.Key)
	b = wire.AppendString(b, e.Name)
	b = wire.AppendUints(b, uint64(e.Endpoints))
	b = appendRevision(b, e.Draft)
	switch e.Deployed.Serial {
	case 0:
		return append(b, deployedNothing)
	case e.Draft.Serial:
		return append(b, deployedDraft)
	}
	return appendRevision(append(b, deployedOlder), e.Deployed)
}

func appendRevision(b []byte, r Revision) []byte {
	b = wire.AppendUints(b, r.Number)
	b = wire.AppendUints(b, r.Serial)
	b = appendDocument(b, r.Document, r.Size)
	return appendLimits(b, r.Limits, r.SingleUse, r.PublicURLs, r.Offer)
}

// DecodeState reads what State.Append wrote, and nothing else. It keeps no
// part of b.
func DecodeState(b []byte) (*State, error) {
	d := decoder{wire.NewReader(b)}
	s := NewState()
	s.serial = d.Uint("serial", 0, math.MaxUint64)
	serials := map[uint64]bool{}
	previous := ""
	for range d.Uint("number of domains", 0, math.MaxUint64) {
		e := d.entry(s.serial)
		if d.Err() != nil {
			break
		}
		if e.Key <= previous {
			d.Fail("the key %q does not come after %q", e.Key, previous)
		}
		if serials[e.Draft.Serial] || e.Deployed.Serial != e.Draft.Serial && serials[e.Deployed.Serial] {
			d.Fail("a serial of %q is another revision's", e.Key)
		}
		serials[e.Draft.Serial] = true
		if e.Deployed.Serial != 0 {
			serials[e.Deployed.Serial] = true
		}
		if err := s.checkURLsFree(e.Key, e.Deployed.PublicURLs); err != nil {
			d.Fail("%v", err)
		}
		s.domains.Set(e.Key, &e)
		s.claim(&e)
		previous = e.Key
	}
	if err := d.Done(); err != nil {
		return nil, fmt.Errorf("catalog state: %w", err)
	}
	return s, nil
}

// entry reads a domain of a state that has used the serials up to serial.
func (d *decoder) entry(serial uint64) Entry {
	e := Entry{
		Key:       d.String("key", 1, config.MaxKeyBytes),
		Name:      d.String("name", 0, config.MaxNameBytes),
		Endpoints: int(d.Uint("endpoints", 0, config.MaxEndpoints)),
		Draft:     d.revision(serial, math.MaxUint64),
	}
	switch deployed := d.Byte(); deployed {
	case deployedNothing:
	case deployedDraft:
		e.Deployed = e.Draft
	case deployedOlder:
		e.Deployed = d.revision(e.Draft.Serial-1, e.Draft.Number-1)
	default:
		d.Fail("deployed is %d, must be 0 to 2", deployed)
	}
	return e
}

// revision reads a revision with at most that serial and number. Its serial is
// no less than its number: no domain has had more revisions than the catalogue.
func (d *decoder) revision(serial, number uint64) Revision {
	r := Revision{Number: d.Uint("revision number", 1, number)}
	r.Serial = d.Uint("revision serial", r.Number, serial)
	r.Document, r.Size = d.document()
	r.Limits, r.SingleUse, r.PublicURLs, r.Offer = d.limits()
	return r
}
