//go:build linux

package chaos

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"
)

// kind is a kind of fault.
type kind int

const (
	killed    kind = iota // kill -9, then restart
	allKilled             // every node, at once
	frozen                // SIGSTOP, for longer than a lease and an election
	cutOff                // partitioned from all others
	slowed                // high latency in both directions
	severed               // every connection between nodes is reset
	transfer              // leadership is transferred
	restarted             // SIGTERM, then restart
	left                  // leaves and rejoins
	replaced              // dies, is removed, and returns without its data
	kinds
)

var kindNames = []string{"kill", "kill-all", "stop", "cut-off", "slow", "reset", "transfer", "restart", "leave", "replace"}

func (k kind) String() string { return kindNames[k] }

// kindsNamed parses a list of fault names.
func kindsNamed(list string) (named []kind, err error) {
	if list == "" {
		return nil, nil
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(kindNames, name)
		if i < 0 {
			return nil, fmt.Errorf("%q is no kind of fault; there are %s", name, strings.Join(kindNames, ", "))
		}
		named = append(named, kind(i))
	}
	return named, nil
}

// loses reports whether the fault can lose units that were leased to a dead or unreachable node.
func (k kind) loses() bool {
	return k != slowed && k != severed && k != transfer && k != restarted
}

// alone reports whether the fault must not overlap others. Membership changes need the other nodes to be up.
func (k kind) alone() bool { return k == allKilled || k == left || k == replaced }

// fault is one entry in a plan.
type fault struct {
	kind kind
	// at is the offset from the start of the round, and lasts is the duration.
	at, lasts time.Duration
	// leader targets the current leader instead of victim.
	leader bool
	victim int
	// in and out select the affected directions, and how is the kind of failure.
	in, out bool
	how     weather
	// sever also resets existing connections: at the start if connections are refused, and otherwise at the
	// end.
	sever bool
	// gently makes a node leave while it is healthy.
	gently bool
}

func (f fault) String() string {
	s := f.kind.String()
	switch {
	case f.kind == allKilled || f.kind == severed:
	case f.leader:
		s += " of the leader"
	default:
		s += fmt.Sprintf(" of n%d", f.victim+1)
	}
	if f.kind == cutOff {
		s += map[[2]bool]string{{true, true}: ", both ways", {true, false}: ", hears nothing", {false, true}: ", is not heard"}[[2]bool{f.in, f.out}]
	}
	if f.how != (weather{}) {
		s += ", " + f.how.String()
	}
	return fmt.Sprintf("%s for %v", s, f.lasts.Round(time.Millisecond))
}

// Delays between and around a round's faults.
const (
	calmBefore = 500 * time.Millisecond
	calmAfter  = 500 * time.Millisecond
	least      = 200 * time.Millisecond
)

// deck contains every kind of fault, weighted toward those that find more bugs.
var deck = []kind{
	killed, killed, killed, frozen, frozen, cutOff, cutOff, cutOff, allKilled, slowed, severed, transfer, restarted, left, replaced,
}

// gentleDeck contains the faults that must not lose any units.
var gentleDeck = []kind{transfer, restarted, severed, slowed, transfer, restarted}

// cards returns the faults to draw from: those in only, or else in the deck, that the network supports.
func cards(gentle bool, only []kind, net network) []kind {
	from := deck
	switch {
	case only != nil:
		from = only
	case gentle:
		from = gentleDeck
	}
	return slices.DeleteFunc(slices.Clone(from), func(k kind) bool { return (k == slowed || k == severed) && !net.slows() })
}

// plan draws count faults from the shuffled cards. It is deterministic given its arguments.
func plan(rng *rand.Rand, nodes, count int, cards []kind) []fault {
	var faults []fault
	at := calmBefore
	var order []int
	for len(faults) < count && len(cards) > 0 {
		if len(order) == 0 {
			order = rng.Perm(len(cards))
		}
		f := draw(rng, cards[order[0]], nodes)
		order = order[1:]
		f.at = at
		faults = append(faults, f)
		next := f.lasts + between(rng, least, 3*least)
		if !f.kind.alone() && rng.IntN(3) == 0 {
			next = between(rng, least, f.lasts) // overlap the next fault with this one
		}
		at += next
	}
	return faults
}

// between returns a random duration from a to b.
func between(rng *rand.Rand, a, b time.Duration) time.Duration {
	return a + time.Duration(rng.Int64N(int64(max(b-a, 1))))
}

// draw generates one fault of a given kind.
func draw(rng *rand.Rand, k kind, nodes int) fault {
	const second = time.Second
	f := fault{kind: k, leader: rng.IntN(2) == 0, victim: rng.IntN(nodes)}
	switch k {
	case killed, restarted:
		f.lasts = between(rng, second/10, 5*second/2)
	case allKilled, severed, transfer:
		f.lasts = between(rng, second/10, second/2)
	case frozen:
		f.lasts = between(rng, 13*second/5, 7*second/2)
	case cutOff:
		f.lasts = between(rng, second/2, 7*second/2)
		way := rng.IntN(4)
		f.in, f.out = way != 1, way != 2
		f.how = weather{lost: true}
		if rng.IntN(3) == 0 {
			f.how = weather{refused: true}
		}
		f.sever = f.how.refused || rng.IntN(2) == 0
	case slowed:
		f.lasts = between(rng, second, 2*second)
		f.how.delay = between(rng, second/200, second/20)
	case left, replaced:
		f.lasts = between(rng, second/10, second)
		f.gently = k == left
	}
	return f
}
