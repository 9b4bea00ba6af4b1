package main

import (
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
)

func TestConfigSpellingsInCommands(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.file("limits: 10_000/2d by consumer"), 0)
	s.do("consumers put maps kim --timeout 1d", 0)
	s.get(s.do("keys add maps kim --expires 3_600s", 0), 1, 200)

	const kim = " maps --by consumer --caller kim "
	s.do("quota adjust"+kim+"--window 2d --add 1_000", 0, "+1000")
	s.do("usage maps --window 48h --running", 0)
	s.do("quota reset"+kim+"--window 2_880m", 0)
	s.do("quota reset"+kim+"--window d", cli.Usage, "invalid window")
	s.do("quota set"+kim+"20_000/172_800s", 0)
	s.do("stats maps --step 10m", 0)
	s.do("rejections maps --caller kim --from 1_000s", 0)
}
