// Package subnet matches IP addresses against lists of subnets.
package subnet

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// Parse parses an address or a CIDR subnet. IPv4-mapped addresses are converted to IPv4.
func Parse(s string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(s)
	if err != nil {
		addr, err := netip.ParseAddr(s)
		if err != nil || addr.Zone() != "" {
			return p, fmt.Errorf("%q is neither an address nor a subnet", s)
		}
		p = netip.PrefixFrom(addr, addr.BitLen())
	}

	if addr := p.Addr(); addr.Is4In6() {
		const mappingBits = 128 - 32
		if p.Bits() < mappingBits {
			return p, fmt.Errorf("%q mixes IPv4 and IPv6", s)
		}
		p = netip.PrefixFrom(addr.Unmap(), p.Bits()-mappingBits)
	}
	return p.Masked(), nil
}

// Plain normalizes an address for matching by unmapping IPv4 and removing the zone.
func Plain(addr netip.Addr) netip.Addr { return addr.Unmap().WithZone("") }

// List is a sorted list of non-overlapping subnets, which allows binary search.
type List []netip.Prefix

// NewList builds a List from subnets returned by Parse.
func NewList(subnets []netip.Prefix) List {
	all := slices.Clone(subnets)
	// Sort each subnet directly before the subnets that it contains.
	slices.SortFunc(all, func(a, b netip.Prefix) int {
		return cmp.Or(a.Addr().Compare(b.Addr()), cmp.Compare(a.Bits(), b.Bits()))
	})

	list := all[:0]
	for _, p := range all {
		if n := len(list); n == 0 || !list[n-1].Contains(p.Addr()) {
			list = append(list, p)
		}
	}
	return list
}

// Find returns the subnet that contains addr, which must be normalized with Plain.
func (l List) Find(addr netip.Addr) (subnet netip.Prefix, ok bool) {
	i, exact := slices.BinarySearchFunc(l, addr, func(p netip.Prefix, addr netip.Addr) int {
		return p.Addr().Compare(addr)
	})
	if !exact {
		i--
	}
	if i < 0 || !l[i].Contains(addr) {
		return netip.Prefix{}, false
	}
	return l[i], true
}

// Contains reports whether any subnet contains addr, which must be normalized with Plain.
func (l List) Contains(addr netip.Addr) bool {
	_, ok := l.Find(addr)
	return ok
}
