package catalog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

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

const (
	maxNameBytes     = 4 * MaxNameRunes
	maxEndpointBytes = len("OPTIONS ") + MaxPatternBytes
	maxByBytes       = 128
)

func appendLimits(b []byte, list []quota.Limit, singleUse uint32, public []string, offer *Offer) []byte {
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
		size = int(d.Uint("document size", 1, MaxDocumentBytes))
	}
	return append([]byte(nil), d.Bytes("document", 1, MaxDocumentBytes)...), size
}

func (d *decoder) limits() (_ []quota.Limit, singleUse uint32, public []string, offer *Offer) {
	n := d.Uint("number of conditions", 0, flagOffer|flagPublicURLs|flagSingleUse|MaxLimits)
	if n&flagSingleUse != 0 {
		n &^= flagSingleUse
		singleUse = uint32(d.Uint("single use", 1, maxClockSkew))
	}
	if n&flagPublicURLs != 0 {
		n &^= flagPublicURLs
		public = d.publicURLs()
	}
	if n&flagOffer != 0 {
		n &^= flagOffer
		offer = d.offer()
	}
	if n > MaxLimits {
		d.Fail("%d conditions, at most %d are allowed", n, MaxLimits)
	}
	if n == 0 || d.Err() != nil {
		return nil, singleUse, public, offer
	}
	list := make([]quota.Limit, n)
	for i := range list {
		list[i] = d.limit()
	}
	if d.Err() == nil {
		if err := checkLimits(list); err != nil {
			d.Fail("%v", err)
		}
	}
	return list, singleUse, public, offer
}

func (d *decoder) limit() quota.Limit {
	c := quota.Limit{Endpoint: d.String("endpoint", 0, maxEndpointBytes)}
	if !d.Next(0) {
		c.Max = d.Uint("maxUsageQuota", 1, MaxQuota)
		c.ResetSeconds = uint32(d.Uint("resetTimeSeconds", 1, MaxResetSeconds))
		return c
	}
	c.Max = d.Uint("maxUsageQuota", 1, MaxQuota)
	c.ResetSeconds = uint32(d.Uint("resetTimeSeconds", 0, MaxResetSeconds))
	c.Period.Unit = quota.Unit(d.Uint("unit", 0, uint64(quota.Month)))
	c.Period.Zone = d.String("zone", 0, maxZoneBytes)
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
		return quota.Plan{Name: d.String("plan", 1, maxPlanBytes), Max: d.Uint("plan's maximum", 1, MaxQuota)}
	})
	c.PlanClaim = d.String("planClaim", 0, maxClaimBytes)
	c.MaxCallers = uint32(d.Uint("maxCallers", 0, quota.MaxMaxCallers))
	if alerts := d.String("alerts", 0, quota.MaxAlerts); alerts != "" {
		c.Alerts = []uint8(alerts)
	}
	if c.InFlight {
		c.Wait, c.Uncounted = uint32(d.Uint("waitMillis", 0, MaxWaitMillis)), d.Uint("uncounted", 0, 1) == 1
	}
	if flags&flagRegions != 0 {
		d.regions(&c)
	}
	if d.Err() == nil && c.IsPlain() {
		d.Fail("a plain condition in the form of others")
	}
	return c
}

// checkLimits checks bounds, and that no two conditions would share a
// counter.
func checkLimits(list []quota.Limit) error {
	if len(list) > MaxLimits {
		return fmt.Errorf("%d conditions, at most %d are allowed", len(list), MaxLimits)
	}
	seen := make(map[quota.LimitName]bool, len(list))
	for i := range list {
		c := &list[i]
		name := c.Name()
		if err := checkLimit(c); err != nil {
			return err
		}
		if seen[name] {
			return fmt.Errorf("two conditions of %q have the resetTimeSeconds %d, the period %v, by %q, shadow %v and inFlight %v", c.Endpoint, c.ResetSeconds, c.Period, c.By, c.Shadow, c.InFlight)
		}
		seen[name] = true
	}
	return nil
}

func checkLimit(c *quota.Limit) error {
	switch {
	case len(c.Endpoint) > maxEndpointBytes:
		return fmt.Errorf("an endpoint of %d bytes, at most %d are allowed", len(c.Endpoint), maxEndpointBytes)
	case c.Meter && (c.Max != quota.MeterMax || !c.IsRecorded() || c.Shadow || len(c.Plans) > 0 || len(c.Alerts) > 0):
		return errors.New("a meter with a maximum, a short window, plans or alerts")
	case !c.Meter && (c.Max < 1 || c.Max > MaxQuota):
		return fmt.Errorf("maxUsageQuota is %d, must be 1 to %d", c.Max, uint64(MaxQuota))
	case c.InFlight && (c.Most() > MaxInFlight || c.Wait > MaxWaitMillis):
		return fmt.Errorf("%d calls in flight, which wait %d ms: at most %d and %d are allowed", c.Most(), c.Wait, MaxInFlight, MaxWaitMillis)
	case c.InFlight && (c.ResetSeconds != 0 || c.Period != quota.Period{} || c.Fixed || !c.AfterAuth || len(c.Alerts) > 0):
		return errors.New("calls in flight with a window, alerts or a place before authentication")
	case !c.InFlight && (c.Wait != 0 || c.Uncounted):
		return errors.New("a quota whose calls wait for places")
	case !c.InFlight && c.Period.Unit == quota.NoUnit && (c.ResetSeconds < 1 || c.ResetSeconds > MaxResetSeconds || c.Period.Zone != ""):
		return fmt.Errorf("resetTimeSeconds is %d, must be 1 to %d", c.ResetSeconds, MaxResetSeconds)
	case c.Period.Unit != quota.NoUnit && (c.ResetSeconds != 0 || c.Period.Zone == ""):
		return fmt.Errorf("a period of the zone %q, with resetTimeSeconds %d", c.Period.Zone, c.ResetSeconds)
	case c.Fixed && c.ResetSeconds == 0:
		return errors.New("a fixed window without a length")
	case (c.By == quota.ByAll) != (c.MaxCallers == 0):
		return fmt.Errorf("by %q with maxCallers %d", c.By, c.MaxCallers)
	case c.By == quota.ByAll && (len(c.Plans) > 0 || c.PlanClaim != ""):
		return fmt.Errorf("%d plans of no callers", len(c.Plans))
	}
	byName := func(a, b quota.Plan) int { return cmp.Compare(a.Name, b.Name) }
	if !slices.IsSortedFunc(c.Plans, byName) || len(slices.CompactFunc(slices.Clone(c.Plans), func(a, b quota.Plan) bool { return a.Name == b.Name })) != len(c.Plans) {
		return errors.New("plans are not in the order of their names")
	}
	for i, percent := range c.Alerts {
		if percent < 1 || percent > 100 || i > 0 && percent <= c.Alerts[i-1] {
			return fmt.Errorf("alerts %v: must be 1 to 100 and rise", c.Alerts)
		}
	}
	return checkRegions(c)
}

// isPlain reports whether conditions are such as there were by rules 1 and 2.
func isPlain(list []quota.Limit) bool {
	return !slices.ContainsFunc(list, func(c quota.Limit) bool { return !c.IsPlain() })
}

func checkLength(what string, n, least, most int) error {
	if n < least || n > most {
		return fmt.Errorf("%s has %d bytes, must have %d to %d", what, n, least, most)
	}
	return nil
}

var errUnused = errors.New("a field is set that this command does not have")

// check tells whether the draft is within the bounds of its encoding.
func (d *Draft) check() error {
	endpoints := error(nil)
	if d.Endpoints < 0 || d.Endpoints > MaxEndpoints {
		endpoints = fmt.Errorf("%d endpoints, must be 0 to %d", d.Endpoints, MaxEndpoints)
	}
	return cmp.Or(
		checkLength("key", len(d.Key), 1, MaxKeyBytes),
		checkLength("name", len(d.Name), 0, maxNameBytes),
		endpoints,
		checkLength("document", len(d.Document), 1, MaxDocumentBytes),
		checkLength("document before it was compressed", d.Size, 0, MaxDocumentBytes),
		checkLimits(d.Limits),
		checkPublicURLs(d.PublicURLs),
		d.Offer.check(),
	)
}
