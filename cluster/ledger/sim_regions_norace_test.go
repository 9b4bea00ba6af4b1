//go:build !race

package ledger

import (
	"testing"

	"github.com/tollgate/tollgate/store/testutil/mutate"
)

// TestRegionsCanFail disables one safeguard of multi-region limits at a time. The simulation must then find a
// schedule in which the regions together admit more than the limit, or less than they could.
func TestRegionsCanFail(t *testing.T) {
	// Most violations show up in a single schedule, and only those count when running many. Premature rejections
	// show up as the total of unused units over a few schedules, which is zero with all safeguards enabled. From
	// feature level 7 on, the safeguards against premature rejection only save time, so they are checked at
	// level 6.
	few := regionSearch("TestRegions", 100, "-regionleft", "0", "-regionold")
	many := regionSearch("TestRegions", 400, "-regionleft", "1000")
	var mutants []mutate.Mutant
	for name, change := range map[string]struct {
		file, is, becomes string
		search            mutate.Search
	}{
		"an answer is taken in twice": {
			"region_transfer.go", " || resp.Number != p.accepted+1 {", " {", many,
		},
		"a region gives units that its nodes hold": {
			"region_transfer.go", "	pool := w.pool()\n", "	pool := w.free()\n", many,
		},
		"units come from another window": {
			"region_transfer.go", "r.end(s.now) != want.Window || want.Window == 0", "r.end(s.now) == 0", many,
		},
		"a region does not ask before it refuses": {
			"region_shortage.go", "		if s.mayAsk(c) {\n", "		if false {\n", few,
		},
		"a region asks once, although it has got units": {
			"region_transfer.go", "c.window.ranOut = false", "", few,
		},
		"regions give each other all they have": {
			"region_transfer.go", "return max(part, pool-pool/2)", "return pool", few,
		},
		"nodes do not give back what another region needs": {
			"region_transfer.go", "return w.leased() > w.pool()", "return false", few,
		},
		"a region whose clock is behind gives nothing": {
			"region_transfer.go", "r.ends-now <= earlyWithin", "false", few,
		},
		"a repeated answer settles other questions": {
			"../../cluster/regions/coordinator.go", "entry.Response.Sum != out.sum", "false", few,
		},
		"a region has its share again after a restore": {
			"state.go", "	s.LoseUnits(s.now)\n", "", many,
		},
		"new terms hold before the others keep within them": {
			"region_agreement.go", "	if !allComply || otherEndsLater", "	if otherEndsLater", many,
		},
		"new terms hold in the running window": {
			"region_agreement.go", "	if sh.until < end {\n", "	if false {\n", many,
		},
		"a condition that comes back begins anew": {
			"rule.go", "r.sharing != nil && r.mayRun(s.now) {", "false {", many,
		},
	} {
		mutants = append(mutants, regionMutant(name, mutate.Change{File: change.file, Is: change.is, Becomes: change.becomes}, change.search))
	}
	mutate.Run(t, mutants)
	if !testing.Short() {
		t.Run("with all safeguards, no unit is left", func(t *testing.T) {
			t.Parallel()
			few.WantPass(t)
		})
	}
}

// TestRegionOutagesCanFail disables one safeguard for the exhaustion of a shared quota at a time. The
// simulation must then find a request that is rejected too early or stays undecided. Leased and in-transit
// units matter in too few random schedules, so exhaustion.pml, TestUnitsInTransit and
// TestIdleRegionGivesUpLostLease cover those.
func TestRegionOutagesCanFail(t *testing.T) {
	const exhaust = "region_shortage.go"
	var mutants []mutate.Mutant
	for name, change := range map[string]mutate.Change{
		"an unreachable region counts as empty":          {File: exhaust, Is: "	case unreachable:\n", Becomes: "	case unreachable && false:\n"},
		"a region that is not ready counts as empty":     {File: exhaust, Is: "	case unsettled || !agreed:\n", Becomes: "	case !agreed:\n"},
		"a region that is not ready is not asked again":  {File: exhaust, Is: "unsettled && s.now >= w.askedAt+askAgainAfter", Becomes: "false"},
		"a region does not wait for the agreement":       {File: exhaust, Is: "return !sh.undeployed && end > sh.until && len(sh.later) == 0", Becomes: "return sh == nil"},
		"a region is empty before its window begins":     {File: exhaust, Is: "r == nil || r.ends < want.Window:", Becomes: "r == nil:"},
		"a region stays unreachable":                     {File: exhaust, Is: "p.unreachable = !slices", Becomes: "p.unreachable = p.unreachable || !slices"},
		"two regions pass the last units back and forth": {File: "region_transfer.go", Is: "short := s.version >= VersionCaps &&", Becomes: "short := s.version < VersionCaps &&"},
	} {
		mutants = append(mutants, regionMutant(name, change, regionSearch("TestRegionOutages", 300)))
	}
	mutate.Run(t, mutants)
}

// TestRegionMixesCanFail removes the safeguards that matter only if a request has other limits beside a shared one.
func TestRegionMixesCanFail(t *testing.T) {
	var mutants []mutate.Mutant
	for name, change := range map[string]mutate.Change{
		"a shadow limit reports before it has asked": {File: "decide.go", Is: "outcome = s.requestUnits(c)", Becomes: ""},
	} {
		mutants = append(mutants, regionMutant(name, change, regionSearch("TestRegionMixes", 100)))
	}
	mutate.Run(t, mutants)
}

func regionSearch(test string, seeds uint64, flags ...string) mutate.Search {
	return mutate.Search{Test: test, From: 1, Seeds: seeds, SeedsFlag: "-regionseeds", Flags: append(flags, "-broken", string(sourceChanged))}
}

// regionMutant returns a mutant whose file is named relative to package quota.
func regionMutant(name string, change mutate.Change, search mutate.Search) mutate.Mutant {
	change.File = "../../store/quota/" + change.File
	return mutate.Mutant{Name: name, Changes: []mutate.Change{change}, Search: search}
}
