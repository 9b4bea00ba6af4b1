package apidiff

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/tollgate/tollgate/store/testutil/release"
)

// public is the contract in docs/reference/compatibility.md.
var public = contract{
	packages: []string{"node", "node/admin/api", "proxy/hmacsign"},
	exempt: []string{
		"node.Node.Store", "node.Node.Cluster", "node.Node.Contacts", "node.ParseOptions",

		// These hooks in Config.DataPlane have internal types.
		"proxy.Config.Quota", "proxy.Config.Usage", "proxy.Config.Funds", "proxy.Config.Places",
		"proxy.Config.Rejected", "proxy.Config.KeyUsed", "proxy.Config.Keys", "proxy.Config.Stats",
		"proxy.Config.AccessLog", "proxy.Config.Tracer", "proxy.Config.UpstreamNetwork",
	},
}

func TestPublicPackages(t *testing.T) {
	if testing.Short() {
		t.Skip("long: make check runs it")
	}

	found, err := public.violations(release.Source(t, release.Latest), "../../..")
	if err != nil {
		t.Fatal(err)
	}
	for _, change := range found {
		t.Errorf("incompatible with the latest release: %s", change)
	}
}

// example writes a small module, after applying pairs of replacements to its source.
func example(t *testing.T, replacements ...string) string {
	t.Helper()
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.mod": "module github.com/tollgate/tollgate\ngo 1.26",
		"node/node.go": `package node
			import "github.com/tollgate/tollgate/store"
			type Node struct{}
			func Open() *Node { return nil }
			func (*Node) Status() store.Status { return store.Status{} }
			func (*Node) Store() *store.Store { return nil }`,
		"store/store.go": `package store
			import "github.com/tollgate/tollgate/leaf"
			type Store struct{ Peers []leaf.Peer }
			type Status struct{ Members map[string][]*Member }
			func (Status) Healthy() bool { return true }
			type Member struct{ ID string }`,
		"leaf/leaf.go": `package leaf
			type Peer struct{ ID string }`,
	} {
		files[name] = &fstest.MapFile{Data: []byte(strings.NewReplacer(replacements...).Replace(text))}
	}

	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestViolations(t *testing.T) {
	const member = "Member struct{ ID string }"
	small := contract{packages: []string{"node"}, exempt: []string{"node.Node.Store"}}

	for name, c := range map[string]struct {
		replacements []string
		want         string
	}{
		"renamed function":       {[]string{"Open", "Start"}, "node.Open: removed"},
		"renamed exposed field":  {[]string{"ID", "Name"}, "store.Member.ID: removed"},
		"renamed exposed method": {[]string{"Healthy", "OK"}, "store.Status.Healthy: removed"},
		"added field":            {[]string{"ID string", "ID, Zone string"}, ""},
		"renamed exempt method":  {[]string{"Store()", "State()"}, ""},
		"changed internal type":  {[]string{"Peers", "Others"}, ""},
		"moved with an alias":    {[]string{"*Member", "*leaf.Peer", member, "Member = leaf.Peer"}, ""},
		"moved without an alias": {[]string{"*Member", "*leaf.Peer", "type " + member, ""}, "store.Member: removed"},
		"moved and changed":      {[]string{member, "Member = leaf.Peer", "ID", "Name"}, "store.Member.ID: removed"},
	} {
		t.Run(name, func(t *testing.T) {
			found, err := small.violations(example(t), example(t, c.replacements...))
			if got := strings.Join(found, "\n"); err != nil || got != c.want {
				t.Errorf("got %q and error %v, want %q", got, err, c.want)
			}
		})
	}
}
