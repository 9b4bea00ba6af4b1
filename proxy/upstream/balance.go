package upstream

import (
	"math"
)

// Balance is a load balancing method.
type Balance uint8

const (
	// LeastRequests picks two targets at random by weight, and uses the one with fewer in-flight requests
	// relative to its weight.
	LeastRequests Balance = iota
	// RoundRobin uses nginx's smooth weighted round-robin, which interleaves the targets in proportion to their
	// weights.
	RoundRobin
	// HashBy uses weighted rendezvous hashing on the request's key. All nodes choose the same target, and
	// adding or removing a target only moves that target's requests.
	HashBy
)

// fullShare is the full share of a target with weight 1. After an ejection, the share ramps up over slowStart.
const fullShare = 100

// shares holds each target's effective weight for one request. A target whose share is 0 is skipped.
type shares [MaxTargets]int64

// tier says how unhealthy a target may be and still be chosen.
type tier uint8

const (
	// tierHealthy allows only healthy targets.
	tierHealthy tier = iota
	// tierEjected also allows ejected targets.
	tierEjected
	// tierRefusing also allows targets that recently refused a connection.
	tierRefusing
)

// choose returns the target for a request, or nil if none is eligible. The tried bitmask marks the targets that
// this request failed to connect to, and the avoid bitmask marks targets to use only as a last resort.
func (g *Group) choose(key, tried, avoid uint64, now monoTime) *target {
	avoid &^= tried
	if avoid != 0 {
		if t := g.chooseAmong(key, tried|avoid, tried != 0, now); t != nil {
			return t
		}
	}
	return g.chooseAmong(key, tried, tried != 0, now)
}

// chooseAmong chooses among the targets that are not in the skip mask. wasRefused is true if this request has
// already had a connection refused. In that case, targets that recently refused other requests are eligible
// too.
func (g *Group) chooseAmong(key, skip uint64, wasRefused bool, now monoTime) *target {
	lastTier := tierEjected
	if wasRefused {
		lastTier = tierRefusing
	}

	for round := 0; round <= len(g.targets); round++ {
		var weights shares
		total := int64(0)
		for tier := tierHealthy; total == 0; tier++ {
			if tier > lastTier {
				return nil
			}
			for i, t := range g.targets {
				if skip&(1<<i) == 0 {
					weights[i] = g.share(t, tier, now)
					total += weights[i]
				}
			}
		}

		t := g.balanceAmong(&weights, total, key)
		if wasRefused || len(g.targets) == 1 || t.claimProbe(now) {
			return t
		}
		skip |= 1 << t.index // another request is probing this target
	}
	return nil
}

// share returns a target's effective weight.
func (g *Group) share(t *target, tier tier, now monoTime) int64 {
	if g.failsCheck(t) {
		return 0
	}
	if tier < tierRefusing && t.refuses(now) && len(g.targets) > 1 {
		return 0
	}
	if tier > tierHealthy {
		return t.weight * fullShare
	}
	return t.weight * g.sharePercent(t, now)
}

func (g *Group) balanceAmong(weights *shares, total int64, key uint64) *target {
	switch g.balance {
	case RoundRobin:
		return g.pickRoundRobin(weights, total)
	case HashBy:
		return g.pickByHash(weights, key)
	}

	first := g.pickRandom(weights, total, -1)
	if total == weights[first.index] {
		return first
	}
	second := g.pickRandom(weights, total-weights[first.index], first.index)
	// Add half a request to the second target's load. Ties then go to the first, so that the weights alone
	// decide.
	firstLoad, secondLoad := first.inFlight.Load(), second.inFlight.Load()
	if 2*firstLoad*weights[second.index] > (2*secondLoad+1)*weights[first.index] {
		return second
	}
	return first
}

// pickRandom picks a random target in proportion to the shares. The without argument is the index of a target to
// exclude, or -1 for none.
func (g *Group) pickRandom(weights *shares, total int64, without int) (last *target) {
	n := int64(g.random(uint64(total)))
	for i, t := range g.targets {
		if weights[i] == 0 || i == without {
			continue
		}
		last = t
		n -= weights[i]
		if n < 0 {
			break
		}
	}
	return last
}

// pickRoundRobin chooses the target for RoundRobin.
func (g *Group) pickRoundRobin(weights *shares, total int64) (best *target) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for i, t := range g.targets {
		if weights[i] == 0 {
			continue
		}
		t.current += weights[i]
		if best == nil || t.current > best.current {
			best = t
		}
	}
	best.current -= total
	return best
}

// pickByHash returns the target with the highest score. To compute a score, it hashes the key with the target, maps
// the hash to an exponential distribution, and divides the target's share by the result.
func (g *Group) pickByHash(weights *shares, key uint64) (best *target) {
	highest := 0.0
	for i, t := range g.targets {
		if weights[i] == 0 {
			continue
		}
		u := (float64(mix(key^t.seed)>>11) + .5) / (1 << 53) // between 0 and 1, both excluded
		if score := float64(weights[i]) / -math.Log(u); best == nil || score > highest {
			best, highest = t, score
		}
	}
	return best
}

// HashOf returns the HashBy key for b. It is based on FNV-1a and is the same on all nodes.
func HashOf(b []byte) uint64 {
	const offsetBasis, prime = 14695981039346656037, 1099511628211
	h := uint64(offsetBasis)
	for _, c := range b {
		h = (h ^ uint64(c)) * prime
	}
	return mix(h)
}

// mix spreads a number over all 64 bits (the finalizer of MurmurHash3).
func mix(h uint64) uint64 {
	h ^= h >> 33
	h *= 0xff51afd7ed558ccd
	h ^= h >> 33
	h *= 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
