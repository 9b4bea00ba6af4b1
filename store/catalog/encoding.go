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

// Commands and snapshots are built from these elements:
//
//	uint      minimal-length uvarint
//	string    length uint | bytes
//	document  non-empty string, or
//	          00 | uncompressed size uint | zstd string
//	limits    n + flags uint |
//	          singleUse uint, with flag 2^20 |
//	          k uint | k × ( public URL string ), with flag 2^21 |
//	          offer, with flag 2^22 |
//	          n × limit
//	offer     k uint | k × ( API string ) | issuer string | claim string
//	limit     endpoint string | max uint | resetSeconds uint, or
//	          endpoint string | 00 (never a valid max) | max uint | resetSeconds uint |
//	          unit uint | zone string | by string |
//	          flags uint (1 shadow, 2 afterAuth, 4 fixed, 8 inFlight, 16 meter, 32 regions) |
//	          n uint | n × ( plan string | max uint ), sorted by name |
//	          planClaim string | maxCallers uint | alerts string (one byte each, ascending) |
//	          with flag 8: waitMillis uint | uncounted uint (0 or 1) |
//	          with flag 32: k uint | k × ( region string | weight uint ), sorted by name |
//	                        rejectAtEnd uint (0 or 1) |
//	          with flag 256: k uint | k × ( excepted API string ) |
//	          with flag 512: burst uint | one burst uint per plan |
//	          with flag 1024: lowBalance uint |
//	          with flag 4096: k uint | k × ( first status uint | last status uint ) |
//	          with flag 8192, which excludes flag 8: waitMillis uint
//
// The long form of a limit requires feature level 3 and is used only if the short form cannot represent the
// limit. To add a field, assign it a flag and append it when the flag is set, so that the encoding of other
// limits stays the same. Public URLs require feature level 4, and products, inFlight and regions require level
// 6. Level 7 adds excepted APIs, and the flag 2^23 for an API that is not served at its name. Level 8 adds the
// flag 2^24 for an exclusive offer, statuses, and waits for units.
//
// Every value has exactly one encoding, so equal states have equal bytes.

const maxByBytes = 128

func appendLimits(b []byte, list []quota.Limit, singleUse uint32, urls []string, onlyURLs bool, offer *config.Offer) []byte {
	n := uint64(len(list))
	if onlyURLs {
		n |= flagOnlyPublicURLs
	}
	if len(urls) > 0 {
		n |= flagPublicURLs
	}
	if offer != nil {
		n |= flagOffer
	}
	if offer != nil && offer.Exclusive {
		n |= flagExclusive
	}

	if singleUse > 0 {
		b = wire.AppendUints(b, n|flagSingleUse, uint64(singleUse))
	} else {
		b = wire.AppendUints(b, n)
	}
	b = appendOffer(appendPublicURLs(b, urls), offer)

	for i := range list {
		b = appendLimit(b, &list[i])
	}
	return b
}

func appendLimit(b []byte, l *quota.Limit) []byte {
	b = wire.AppendString(b, l.Endpoint)
	if l.IsPlain() {
		return wire.AppendUints(b, l.Max, uint64(l.ResetSeconds))
	}

	value := l.Max
	if l.Meter { // flagMeter implies the real value
		value = 1
	}
	b = wire.AppendUints(b, 0, value, uint64(l.ResetSeconds), uint64(l.Period.Unit))
	b = wire.AppendString(wire.AppendString(b, l.Period.Zone), string(l.By))
	b = wire.AppendUints(b, flagsOf(l), uint64(len(l.Plans)))
	for _, p := range l.Plans {
		b = wire.AppendUints(wire.AppendString(b, p.Name), p.Max)
	}
	b = wire.AppendUints(wire.AppendString(b, l.PlanClaim), uint64(l.MaxCallers))
	b = wire.AppendString(b, l.Alerts)

	if l.InFlight {
		b = wire.AppendUints(b, uint64(l.Wait))
		b = wire.AppendBool(b, l.Uncounted)
	}
	b = appendRegions(b, l)
	if len(l.Except) > 0 {
		b = appendAPIs(b, l.Except)
	}
	if l.IsBucket() {
		b = wire.AppendUints(b, uint64(l.Burst))
		for _, p := range l.Plans {
			b = wire.AppendUints(b, uint64(p.Burst))
		}
	}
	if l.Prepaid {
		b = wire.AppendUints(b, l.LowBalance)
	}
	if len(l.Statuses) > 0 {
		b = wire.AppendUints(b, uint64(len(l.Statuses)))
		for _, r := range l.Statuses {
			b = wire.AppendUints(b, uint64(r.From), uint64(r.To))
		}
	}
	if flagsOf(l)&flagWait != 0 {
		b = wire.AppendUints(b, uint64(l.Wait))
	}
	return b
}

// These flags share a uint with the number of limits, so they must exceed config.MaxLimits.
const (
	flagSingleUse  = 1 << 20
	flagPublicURLs = 1 << 21
	flagOffer      = 1 << 22
	// flagOnlyPublicURLs was added at feature level 7.
	flagOnlyPublicURLs = 1 << 23
	// flagExclusive was added at feature level 8, and is only valid with flagOffer.
	flagExclusive = 1 << 24
)

const (
	flagShadow    = 1 << 0
	flagAfterAuth = 1 << 1
	flagFixed     = 1 << 2
	flagInFlight  = 1 << 3
	flagMeter     = 1 << 4
	flagRegions   = 1 << 5
	// These flags were added at feature level 7.
	flagAdmittedOnly   = 1 << 6
	flagCountsRequests = 1 << 7
	flagExcept         = 1 << 8
	flagBurst          = 1 << 9
	flagPrepaid        = 1 << 10
	flagThenPrepaid    = 1 << 11
	// These flags were added at feature level 8.
	flagStatuses = 1 << 12
	flagWait     = 1 << 13

	allLimitFlags = flagShadow | flagAfterAuth | flagFixed | flagInFlight | flagMeter | flagRegions |
		flagAdmittedOnly | flagCountsRequests | flagExcept | flagBurst | flagPrepaid | flagThenPrepaid |
		flagStatuses | flagWait
)

func flagsOf(l *quota.Limit) (flags uint64) {
	if l.Shadow {
		flags |= flagShadow
	}
	if l.AfterAuth {
		flags |= flagAfterAuth
	}
	if l.Fixed {
		flags |= flagFixed
	}
	if l.InFlight {
		flags |= flagInFlight
	}
	if l.Meter {
		flags |= flagMeter
	}
	if len(l.Regions) > 0 {
		flags |= flagRegions
	}

	if l.AdmittedOnly {
		flags |= flagAdmittedOnly
	}
	if l.IsBucket() {
		flags |= flagBurst
	}
	if l.CountsRequests {
		flags |= flagCountsRequests
	}
	if len(l.Except) > 0 {
		flags |= flagExcept
	}
	if l.Prepaid {
		flags |= flagPrepaid
	}
	if l.ThenPrepaid {
		flags |= flagThenPrepaid
	}

	if len(l.Statuses) > 0 {
		flags |= flagStatuses
	}
	if l.Wait > 0 && !l.InFlight {
		flags |= flagWait
	}
	return flags
}

// decoder reads this package's encodings.
type decoder struct{ *wire.Reader }

// document returns a copy, so that the result neither pins nor aliases the input buffer.
func (d *decoder) document() (doc []byte, size int) {
	if d.Next(0) {
		size = int(d.Uint("document size", 1, config.MaxDocumentBytes))
	}
	return append([]byte(nil), d.Bytes("document", 1, config.MaxDocumentBytes)...), size
}

func (d *decoder) limits() (_ []quota.Limit, singleUse uint32, urls []string, onlyURLs bool, offer *config.Offer) {
	n := d.Uint("number of conditions", 0, flagExclusive|flagOnlyPublicURLs|flagOffer|flagPublicURLs|flagSingleUse|config.MaxLimits)
	onlyURLs = n&flagOnlyPublicURLs != 0
	n = n &^ flagOnlyPublicURLs
	if n&flagSingleUse != 0 {
		n &^= flagSingleUse
		singleUse = uint32(d.Uint("single use", 1, config.MaxClockSkew))
	}
	if n&flagPublicURLs != 0 {
		n &^= flagPublicURLs
		urls = d.publicURLs()
	}
	if n&flagOffer != 0 {
		offer = d.offer()
		offer.Exclusive = n&flagExclusive != 0
		n &^= flagOffer | flagExclusive
	}

	if n > config.MaxLimits {
		d.Fail("%d limits, but the limit is %d", n, config.MaxLimits)
	}
	if n == 0 || d.Err() != nil {
		return nil, singleUse, urls, onlyURLs, offer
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
	return list, singleUse, urls, onlyURLs, offer
}

func (d *decoder) limit() quota.Limit {
	l := quota.Limit{Endpoint: d.String("endpoint", 0, config.MaxEndpointBytes)}
	if !d.Next(0) {
		l.Max = d.Uint("maxUsageQuota", 1, config.MaxQuota)
		l.ResetSeconds = uint32(d.Uint("resetTimeSeconds", 1, config.MaxResetSeconds))
		return l
	}

	l.Max = d.Uint("maxUsageQuota", 1, config.MaxQuota)
	l.ResetSeconds = uint32(d.Uint("resetTimeSeconds", 0, config.MaxResetSeconds))
	l.Period.Unit = quota.Unit(d.Uint("unit", 0, uint64(quota.Month)))
	l.Period.Zone = d.String("zone", 0, config.MaxZoneBytes)
	l.By = quota.By(d.String("by", 0, maxByBytes))

	flags := d.Uint("flags", 0, allLimitFlags)
	l.AdmittedOnly = flags&flagAdmittedOnly != 0
	l.CountsRequests = flags&flagCountsRequests != 0
	l.Shadow = flags&flagShadow != 0
	l.AfterAuth = flags&flagAfterAuth != 0
	l.Fixed = flags&flagFixed != 0
	l.InFlight = flags&flagInFlight != 0
	l.Meter = flags&flagMeter != 0
	if l.Meter {
		if l.Max != 1 {
			d.Fail("a meter cannot have a limit, got %d", l.Max)
		}
		l.Max = quota.MeterMax
	}

	l.Plans = wire.List(d.Reader, "plans", quota.MaxPlans, func() quota.Plan {
		return quota.Plan{Name: d.String("plan", 1, config.MaxPlanBytes), Max: d.Uint("plan's maximum", 1, quota.Unlimited)}
	})
	l.PlanClaim = d.String("planClaim", 0, config.MaxClaimBytes)
	l.MaxCallers = uint32(d.Uint("maxCallers", 0, quota.MaxMaxCallers))
	if alerts := d.String("alerts", 0, quota.MaxAlerts); alerts != "" {
		l.Alerts = []uint8(alerts)
	}

	if l.InFlight {
		l.Wait = uint32(d.Uint("waitMillis", 0, config.MaxWaitMillis))
		l.Uncounted = d.Uint("uncounted", 0, 1) == 1
	}
	if flags&flagRegions != 0 {
		d.regions(&l)
	}
	if flags&flagExcept != 0 {
		l.Except = d.apis()
		if d.Err() == nil && len(l.Except) == 0 {
			d.Fail("empty list of excepted APIs")
		}
	}
	if flags&flagBurst != 0 {
		l.Burst = uint32(d.Uint("burst", 1, quota.MaxBurst))
		for i := range l.Plans {
			l.Plans[i].Burst = uint32(d.Uint("plan's burst", 0, quota.MaxBurst))
		}
	}
	l.Prepaid = flags&flagPrepaid != 0
	l.ThenPrepaid = flags&flagThenPrepaid != 0
	if l.Prepaid {
		l.LowBalance = d.Uint("low balance", 0, quota.MaxTopUp)
	}
	if flags&flagStatuses != 0 {
		l.Statuses = wire.List(d.Reader, "statuses", quota.MaxStatus, func() quota.StatusRange {
			from := d.Uint("status", quota.MinStatus, quota.MaxStatus)
			return quota.StatusRange{From: uint16(from), To: uint16(d.Uint("status", from, quota.MaxStatus))}
		})
	}
	if flags&flagWait != 0 {
		l.Wait = uint32(d.Uint("waitMillis", 1, config.MaxWaitMillis))
	}

	if d.Err() == nil && (l.IsPlain() || flagsOf(&l) != flags) {
		d.Fail("non-canonical limit encoding")
	}
	return l
}

var errUnused = errors.New("a field is set that does not apply to this command")

// appendRegions appends the fields that flagRegions indicates, if any.
func appendRegions(b []byte, l *quota.Limit) []byte {
	if len(l.Regions) == 0 {
		return b
	}

	b = wire.AppendUints(b, uint64(len(l.Regions)))
	for _, r := range l.Regions {
		b = wire.AppendUints(wire.AppendString(b, r.Name), uint64(r.Weight))
	}
	return wire.AppendBool(b, l.RejectAtEnd)
}

func (d *decoder) regions(l *quota.Limit) {
	l.Regions = wire.List(d.Reader, "regions", quota.MaxRegions, func() quota.RegionShare {
		return quota.RegionShare{
			Name:   d.String("region", 1, config.MaxRegionBytes),
			Weight: uint32(d.Uint("region's weight", 1, quota.MaxWeight)),
		}
	})
	if d.Err() == nil && len(l.Regions) == 0 {
		d.Fail("empty list of regions")
	}
	l.RejectAtEnd = d.Uint("refuse at the end", 0, 1) == 1
}

// appendOffer appends the encoding of f, or nothing if f is nil.
func appendOffer(b []byte, f *config.Offer) []byte {
	if f == nil {
		return b
	}
	return wire.AppendString(wire.AppendString(appendAPIs(b, f.APIs), f.Issuer), f.Claim)
}

func appendAPIs(b []byte, apis []string) []byte {
	b = wire.AppendUints(b, uint64(len(apis)))
	for _, api := range apis {
		b = wire.AppendString(b, api)
	}
	return b
}

func (d *decoder) apis() []string {
	return wire.List(d.Reader, "APIs", config.MaxProductAPIs, func() string { return d.String("API", 1, config.MaxKeyBytes) })
}

func (d *decoder) offer() *config.Offer {
	offer := &config.Offer{APIs: d.apis()}
	offer.Issuer = d.String("issuer", 0, config.MaxIssuerBytes)
	offer.Claim = d.String("claim", 0, config.MaxClaimBytes)
	if err := offer.Check(); err != nil && d.Err() == nil {
		d.Fail("%v", err)
	}
	return offer
}

// The leader compresses a document once, before it enters the log, and the same bytes are then used in the log,
// the state and snapshots. Applying a command never compresses or decompresses, so replicas agree even if their
// zstd versions differ.

// minPacked is the smallest document size, in bytes, that is worth compressing.
const minPacked = 1024

// packWindow is the zstd window size, which bounds the memory of both encoder and decoder.
const packWindow = 1 << 20

// Pack compresses the document of an OpPut if that makes it smaller.
func (c *Command) Pack() {
	d := &c.Draft
	if d.Size != 0 || len(d.Document) < minPacked || len(d.Document) > config.MaxDocumentBytes {
		return
	}

	// Encoders are large and deploys are rare, so we don't keep one around.
	enc, err := zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(packWindow), zstd.WithLowerEncoderMem(true))
	if err != nil {
		return // cannot happen with constant options
	}
	defer enc.Close()
	if packed := enc.EncodeAll(d.Document, nil); len(packed) < len(d.Document) {
		d.Document, d.Size = packed, len(d.Document)
	}
}

// JSON returns the uncompressed document. It fails only if the stored bytes are corrupt or were not produced by
// Pack.
func (r *Revision) JSON() ([]byte, error) { return unpack(r.Document, r.Size) }

// unpack decompresses b to size bytes. If size is 0, b is not compressed.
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
		err = fmt.Errorf("it has %d bytes, but must have %d", len(doc), size)
	}
	if err != nil {
		return nil, fmt.Errorf("a compressed document: %w", err)
	}
	return doc, nil
}

func appendDocument(b, doc []byte, size int) []byte {
	if size != 0 {
		b = wire.AppendUints(append(b, 0), uint64(size))
	}
	return wire.AppendString(b, doc)
}

// Tags for the encoding of an API's deployed revision.
const (
	deployedNothing = 0
	deployedDraft   = 1
	deployedOlder   = 2
)

// Append appends the state's encoding to b. Equal states have equal encodings. The caller is responsible for
// prefixing a version.
//
//	state     serial uint | n uint | n × domain, sorted by key
//	domain    key string | name string | endpoints uint | draft revision | deployed
//	deployed  00 (nothing) | 01 (the draft) | 02 revision (an older one)
//	revision  number uint | serial uint | document | limits
//
// See the top of this file for uint, string, document and limits.
func (s *State) Append(b []byte) []byte {
	buf := bytes.NewBuffer(b)
	_, _ = s.WriteTo(buf) // writing to a buffer cannot fail
	return buf.Bytes()
}

// WriteTo writes the state's encoding to w, one API at a time.
func (s *State) WriteTo(w io.Writer) (written int64, err error) {
	b := wire.AppendUints(nil, s.serial)
	b = wire.AppendUints(b, uint64(s.entries.Len()))
	flush := func() bool {
		var n int
		n, err = w.Write(b)
		written = written + int64(n)
		b = b[:0]
		return err == nil
	}

	if !flush() {
		return written, err
	}
	s.entries.Scan(func(_ string, e *Entry) bool {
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
	return appendLimits(b, r.Limits, r.SingleUse, r.PublicURLs, r.OnlyPublicURLs, r.Offer)
}

// DecodeState decodes the output of State.Append and rejects any other input. It does not retain b.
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
		if serials[e.Draft.Serial] || (e.Deployed.Serial != e.Draft.Serial && serials[e.Deployed.Serial]) {
			d.Fail("%q reuses another revision's serial", e.Key)
		}
		serials[e.Draft.Serial] = true
		if e.Deployed.Serial != 0 {
			serials[e.Deployed.Serial] = true
		}
		err := s.checkURLsFree(e.Key, e.Deployed.PublicURLs, e.Deployed.OnlyPublicURLs, e.Deployed.Offer)
		if err != nil && e.Deployed.Number != 0 {
			d.Fail("%v", err)
		}

		s.entries.Set(e.Key, &e)
		s.claim(&e)
		previous = e.Key
	}

	if err := d.Done(); err != nil {
		return nil, fmt.Errorf("catalog state: %w", err)
	}
	return s, nil
}

// entry decodes an Entry whose serials must not exceed the given one.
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

// revision decodes a Revision whose serial and number must not exceed the given ones. A revision's serial
// cannot be less than its number, because serials count the revisions of all APIs.
func (d *decoder) revision(serial, number uint64) Revision {
	r := Revision{Number: d.Uint("revision number", 1, number)}
	r.Serial = d.Uint("revision serial", r.Number, serial)
	r.Document, r.Size = d.document()
	r.Limits, r.SingleUse, r.PublicURLs, r.OnlyPublicURLs, r.Offer = d.limits()
	return r
}
