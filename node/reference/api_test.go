package reference

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/node/admin"
)

// calls generates the admin API table. The argument "domain" selects the per-API routes, and "other" the rest.
func calls(t *testing.T, args []string) string {
	ofDomains := slices.Equal(args, []string{"domains"})
	if !ofDomains && !slices.Equal(args, []string{"others"}) {
		t.Errorf("calls of %v: must be domains or others", args)
	}
	var rows [][]string
	for _, c := range admin.Calls() {
		if strings.HasPrefix(c.Path, "/v1/domains") != ofDomains {
			continue
		}
		role := cmp.Or(string(c.Role), "none")
		for _, name := range slices.Sorted(maps.Keys(c.With)) {
			role += fmt.Sprintf("; `%s`: %s", name, c.With[name])
		}
		params := strings.Join(c.Params, "`, `")
		if params != "" {
			params = "`" + params + "`"
		}
		rows = append(rows, []string{"`" + c.Method + " " + c.Path + "`", role, c.Help, params})
	}
	return table([]string{"call", "role", "effect", "parameters"}, rows)
}

// callParams generates the query parameter table.
func callParams(*testing.T, []string) string {
	var rows [][]string
	for _, name := range slices.Sorted(maps.Keys(admin.ParamHelp)) {
		rows = append(rows, []string{"`" + name + "`", sentence(admin.ParamHelp[name])})
	}
	return table([]string{"parameter", "meaning"}, rows)
}
